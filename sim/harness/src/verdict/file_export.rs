//! The copy of the nodes' files that a replay leaves for inspection.

use std::{fs, io, path::Path};

use sim_engine::{
    disk::{status::InodeKind, volume::Volume},
    world::World,
};

use crate::node::{adapter::Adapter, scenario::Cluster};

/// Copies the files of each node to a directory with its name, under `directory`.
pub(super) fn export_files(
    world: &World<Adapter>,
    cluster: &Cluster,
    directory: &Path,
) -> Result<(), String> {
    for (node, name) in world.hosts.nodes().zip(cluster.layout().topology.names()) {
        let Some(volume) = world.volume(node).filter(Volume::is_used) else { continue };
        let target = directory.join(name);
        export_directory(&volume, "", &target)
            .map_err(|error| format!("failed to write {}: {error}", target.display()))?;
    }
    Ok(())
}

fn export_directory(volume: &Volume, path: &str, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    for (name, status) in volume.list(path)? {
        let inner = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
        match status.kind {
            InodeKind::Directory => export_directory(volume, &inner, &target.join(name))?,
            InodeKind::File => {
                let mut bytes = vec![0; status.length as usize];
                volume.open(&inner)?.read_at(0, &mut bytes)?;
                fs::write(target.join(name), bytes)?;
            }
            // A link could lead the next copy out of the directory.
            InodeKind::Symlink(_) | InodeKind::Socket => {}
        }
    }
    Ok(())
}
