//! The user of a container, by the image's own `/etc/passwd` and `/etc/group`.

use harness::low_level::{sort, text::excerpt};

use super::root::Root;

#[derive(Clone, Debug)]
pub struct User {
    pub id: u32,
    pub group: u32,
    pub groups: Vec<u32>,
    pub home: String,
}

/// Returns the lines of a table of accounts, as their fields. The first is the name, and the third the id.
fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().map(|line| line.trim().split(':').collect::<Vec<_>>()).filter(|row| row.len() > 2)
}

fn group_id(groups: &str, name: &str) -> Result<u32, String> {
    let id = rows(groups).find(|row| row[0] == name).map_or(name, |row| row[2]);
    id.parse().map_err(|_| format!("the image has no group {:?}", excerpt(name.as_bytes())))
}

impl User {
    /// Looks up `USER` or `USER:GROUP`, each a name or a number, as Docker does.
    pub fn find(root: &Root, text: &str, further: &[String]) -> Result<Self, String> {
        let [users, all_groups] = ["/etc/passwd", "/etc/group"].map(|path| root.read_text(path));
        let (name, group_name) = text.split_once(':').unwrap_or((text, ""));
        let name = if name.is_empty() { "0" } else { name };

        // A number needs no account.
        let account = rows(&users).find(|row| row[0] == name || row[2] == name);
        let field = |index: usize| account.as_ref().and_then(|row| row.get(index).copied());
        let id = field(2).unwrap_or(name).parse();
        let id = id.map_err(|_| format!("the image has no user {:?}", excerpt(name.as_bytes())))?;

        let mut groups = Vec::new();
        let group = if group_name.is_empty() {
            let has_user = |row: &Vec<&str>| {
                row.get(3).is_some_and(|members| members.split(',').any(|it| Some(it) == field(0)))
            };
            groups.extend(rows(&all_groups).filter(has_user).flat_map(|row| row[2].parse::<u32>()));
            field(3).and_then(|id| id.parse().ok()).unwrap_or(0)
        } else {
            group_id(&all_groups, group_name)?
        };

        groups.push(group);
        for name in further {
            groups.push(group_id(&all_groups, name)?);
        }
        sort::ascending(&mut groups);
        groups.dedup();

        let home = field(5).filter(|home| !home.is_empty()).unwrap_or("/").into();
        Ok(Self { id, group, groups, home })
    }
}
