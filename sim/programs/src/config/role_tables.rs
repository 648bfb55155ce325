//! The roles that a file names, before any is built.

use sim_image::host::executable::FileSystem;
use toml::Spanned;

use super::{
    program::Base,
    schema::{
        File, {self},
    },
};

pub(super) type Table = Spanned<schema::Role>;

/// Iterates over the tables that define a role of their own.
pub(super) fn own_tables<'a>(file: &'a File, base: &'a Base) -> impl Iterator<Item = &'a Table> {
    file.role.iter().filter(|table| base.project.role(&table.get_ref().name).is_none())
}

pub(super) fn role_names<'a>(file: &'a File, base: &'a Base) -> Vec<&'a str> {
    let of_services = base.project.roles.iter().map(|role| role.name.as_str());
    of_services.chain(own_tables(file, base).map(|table| table.get_ref().name.as_str())).collect()
}

pub(super) fn file_system_of(name: &str, file: &File, base: &Base) -> FileSystem {
    let is_on_host =
        |table: &Table| table.get_ref().name == name && table.get_ref().image.is_none();
    if own_tables(file, base).any(is_on_host) { FileSystem::Host } else { FileSystem::Image }
}
