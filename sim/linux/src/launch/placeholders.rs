//! The placeholders in a program's arguments, environment and templates.

use std::ops::Range;

use harness::{NodeId, guest::ROOT};

use crate::supervision::names::NameTable;

const KNOWN: &str =
    "{name}, {address}, {directory}, {index}, {address:HOST}, {peers:TEXT} and {nodes:ROLE:TEXT}";
/// The maximum depth of placeholders within each other, and the maximum length of a text with its placeholders replaced.
const MAX_DEPTH: usize = 4;
const MAX_BYTES: usize = 1 << 20;

/// The cluster, as one of its nodes sees it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub node: NodeId,
    pub hosts: &'a [String],
    pub roles: &'a [(String, Range<NodeId>)],
    pub names: &'a NameTable,
}

/// Escapes all that would be taken for a placeholder.
pub fn literal(text: &str) -> String {
    text.replace('{', "{{")
}

/// Returns the length of the text up to the brace that closes one that is open.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1;
    text.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    })
}

impl<'a> View<'a> {
    /// Returns the name that the node calls itself.
    pub(crate) fn hostname(self) -> &'a str {
        self.names.hostname(&self.hosts[self.node as usize - 1])
    }

    /// Replaces the placeholders of a text. `{{` is a brace, and so is one that no word follows, as in JSON.
    pub(crate) fn expand(self, text: &str) -> Result<String, String> {
        self.expand_within(text, 0)
    }

    fn expand_within(self, mut text: &str, depth: usize) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err(format!("placeholders are nested more than {MAX_DEPTH} deep"));
        }

        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('{') {
            expanded += before;

            // `${name}` is a variable of the shell, and stays as it is.
            let word = after.bytes().take_while(u8::is_ascii_lowercase).count();
            let is_placeholder =
                word > 0 && after[word..].starts_with(['}', ':']) && !before.ends_with('$');

            if is_placeholder {
                let unclosed =
                    || format!("the placeholder {{{} has no closing brace", &after[..word]);
                let end = closing_brace(after).ok_or_else(unclosed)?;
                expanded += &self.replacement(&after[..end], depth)?;
                text = &after[end + 1..];
            } else {
                expanded.push('{');
                text = after.strip_prefix('{').unwrap_or(after);
            }

            if expanded.len() > MAX_BYTES {
                return Err(format!(
                    "a text is longer than {} MiB with its placeholders replaced",
                    MAX_BYTES >> 20
                ));
            }
        }
        Ok(expanded + text)
    }

    fn own_role(self) -> Range<NodeId> {
        let role = self.roles.iter().find(|(_, nodes)| nodes.contains(&self.node));
        let (_, nodes) = role.expect("a node has a role");
        nodes.clone()
    }

    fn role(self, name: &str) -> Option<Range<NodeId>> {
        self.roles
            .iter()
            .find(|(role, _)| role.eq_ignore_ascii_case(name))
            .map(|(_, nodes)| nodes.clone())
    }

    fn host(self, name: &str) -> Result<NodeId, String> {
        let named = (1..)
            .zip(self.hosts)
            .find(|(_, host)| host.eq_ignore_ascii_case(name))
            .map(|(node, _)| node);

        // A role's only node also has the number 1, so that a test works with any size of the role.
        let first = || self.role(name.strip_suffix('1').unwrap_or(name)).map(|nodes| nodes.start);
        named.or_else(first).ok_or_else(|| {
            format!("{{address:{name}}} names no host; the hosts are {}", self.hosts.join(", "))
        })
    }

    fn repeat(self, nodes: Range<NodeId>, text: &str, depth: usize) -> Result<String, String> {
        let texts = nodes.map(|node| Self { node, ..self }.expand_within(text, depth + 1));
        Ok(texts.collect::<Result<Vec<_>, _>>()?.join(","))
    }

    fn replacement(self, placeholder: &str, depth: usize) -> Result<String, String> {
        match *placeholder.splitn(2, ':').collect::<Vec<_>>() {
            ["name"] => Ok(self.hosts[self.node as usize - 1].clone()),
            ["address"] => Ok(self.names.address(self.node, self.hosts).to_string()),
            ["directory"] => Ok(ROOT.into()),
            ["index"] => Ok((self.node - self.own_role().start + 1).to_string()),
            ["address", host] => Ok(self.names.address(self.host(host)?, self.hosts).to_string()),
            ["peers", text] => self.repeat(self.own_role(), text, depth),
            ["nodes", rest] if rest.contains(':') => {
                let (role, text) = rest.split_once(':').unwrap_or_default();
                let names =
                    Vec::from_iter(self.roles.iter().map(|(name, _)| name.as_str())).join(", ");
                let nodes = self.role(role).ok_or_else(|| {
                    format!("{{nodes:{role}:…}} names no role; the roles are {names}")
                })?;
                self.repeat(nodes, text, depth)
            }
            _ => Err(format!(
                "{{{placeholder}}} is not a placeholder; they are {KNOWN}. Write {{{{ for a brace"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Result<String, String> {
        let hosts = ["primary", "replica1", "replica2"].map(String::from);
        let roles = [("primary".into(), 1..2), ("replica".into(), 2..4)];
        View { node: 3, hosts: &hosts, roles: &roles, names: &NameTable::default() }.expand(text)
    }

    #[test]
    fn placeholders_describe_the_node_and_its_peers() {
        for (text, expected) in [
            ("{name} {index} {address} {directory}", "replica2 2 10.0.0.3 /data"),
            (
                "{address:primary} {address:primary1} {address:REPLICA1}",
                "10.0.0.1 10.0.0.1 10.0.0.2",
            ),
            ("{peers:{name}={address}:1}", "replica1=10.0.0.2:1,replica2=10.0.0.3:1"),
            ("{nodes:primary:{address}:2}", "10.0.0.1:2"),
            (r#"{"a": {index}} {{name} ${name} { x }"#, r#"{"a": 2} {name} ${name} { x }"#),
        ] {
            assert_eq!(expand(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn mistake_is_named() {
        for (text, expected) in [
            ("{adress}", "{adress} is not a placeholder"),
            ("{address:other}", "the hosts are primary, replica1, replica2"),
            ("{nodes:other:x}", "the roles are primary, replica"),
            ("{peers:{name}", "no closing brace"),
            (&format!("{}{}", "{peers:".repeat(9), "}".repeat(9)), "nested"),
        ] {
            assert!(expand(text).is_err_and(|error| error.contains(expected)), "{text}");
        }
    }
}
