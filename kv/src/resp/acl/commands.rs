//! Command rules: `+command`, `+command|subcommand`, `+@category`, and the same with `-`. They select entries of the
//! command table.

use std::{collections::BTreeSet, fmt};

use crate::resp::{
    error::excerpt,
    table::{
        spec::CommandSpec,
        unsupported,
        verb::{AccessVerb, AdminVerb, Verb},
    },
};

/// The categories of Redis 7.0, in its order. Some have no command here.
pub(crate) const CATEGORIES: &str = "keyspace read write set sortedset list hash string bitmap hyperloglog geo stream \
     pubsub admin fast slow blocking dangerous connection transaction scripting";

/// The categories that Redis has added up to 8.8. A rule may name them, and selects nothing.
const LATER_CATEGORIES: &str = "array bloom cms cuckoo json search tdigest timeseries topk";

/// Like [`LATER_CATEGORIES`], for commands.
const LATER_COMMANDS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
     armset arnext arop arring arscan arseek arset delex digest hexpire hexpireat hexpiretime hgetdel hgetex hotkeys \
     hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl increx msetex trimslots vadd vcard vdim vemb vgetattr \
     vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim waitaof xackdel xcfgset xdelex xidmprecord xnack";

/// The prefixes of the modules that come with Redis 8, as in JSON.SET.
const MODULES: &str = "bf cf cms ft json tdigest topk ts";

/// The subcommands of Redis that the command table lacks, by container. A rule may name them, but not a misspelling.
const UNSUPPORTED_SUBCOMMANDS: [(&str, &str); 9] = [
    ("acl", "deluser dryrun getuser save setuser"),
    ("client", "caching getredir pause tracking trackinginfo unblock unpause"),
    (
        "cluster",
        "addslots addslotsrange bumpepoch delslots delslotsrange failover flushslots forget links meet migration \
         myshardid replicas replicate reset saveconfig set-config-epoch setslot slaves slot-stats syncslots",
    ),
    ("command", "getkeysandflags"),
    ("config", "resetstat rewrite set"),
    ("latency", "doctor graph histogram"),
    ("memory", "doctor malloc-stats purge stats"),
    ("object", "freq idletime refcount"),
    ("script", "debug kill"),
];

/// Returns whether only `+@admin`, `+@all` or a rule with its name grants a command. In Redis, `+@write` would grant
/// FLUSHALL, and `+@connection` CLIENT KILL.
fn needs_admin(command: &CommandSpec) -> bool {
    matches!(
        command.verb,
        Verb::Flush
            | Verb::RecordsList
            | Verb::RecordsRestore
            | Verb::RingCancel
            | Verb::RingEvict
            | Verb::RingJoin
            | Verb::RingLeave
            | Verb::Access(AccessVerb::ClientKill)
            | Verb::Admin(
                AdminVerb::RingUpgrade
                    | AdminVerb::RingRebalance
                    | AdminVerb::RingLimits
                    | AdminVerb::RingLeaveZone
            )
    )
}

/// Returns the commands of a category, whose name is in lowercase, or `None` if there is no such category.
pub(crate) fn in_category(category: &str) -> Option<Vec<&'static CommandSpec>> {
    let is_member = |command: &&CommandSpec| {
        command.categories.iter().any(|own| own.strip_prefix('@') == Some(category))
            || category == "admin" && needs_admin(command)
    };
    has_word(CATEGORIES, category).then(|| CommandSpec::all().filter(is_member).collect())
}

fn has_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

/// Returns the entries that a name selects. A container selects its subcommands. A Redis command that Orrery lacks
/// selects nothing, and cannot run either.
fn named(name: &str) -> Result<Vec<&'static CommandSpec>, String> {
    if let Some(command) = CommandSpec::named(name.as_bytes()) {
        return Ok([command].into_iter().chain(command.subcommands).collect());
    }
    let (parent, subcommand) = name.split_once('|').unwrap_or((name, ""));
    let is_in_redis = match CommandSpec::named(parent.as_bytes()) {
        Some(command) if command.subcommands.is_empty() => {
            return Err(format!("rules for the first argument of {parent} are not supported"));
        }
        Some(_) => {
            let lists = UNSUPPORTED_SUBCOMMANDS.iter().filter(|(of, _)| *of == parent);
            let mut known = lists.flat_map(|(_, names)| names.split(' ')).chain(["help"]);
            known.any(|known| known == subcommand)
        }
        None => {
            unsupported::why(parent.as_bytes()).is_some()
                || has_word(LATER_COMMANDS, parent)
                || parent.split_once('.').is_some_and(|(module, _)| has_word(MODULES, module))
        }
    };
    is_in_redis
        .then(Vec::new)
        .ok_or_else(|| format!("unknown command {:?}", excerpt(name.as_bytes())))
}

/// The commands that a user may run.
#[derive(Clone, Debug, Default)]
pub(super) struct CommandSet {
    allowed: BTreeSet<&'static str>,
    /// Whether the rules start from all commands, instead of none.
    starts_full: bool,
    /// Kept as written. Redis drops `-client` before `+client`, but here it still denies CLIENT KILL.
    rules: Vec<String>,
}

impl CommandSet {
    pub(super) fn all() -> Self {
        let allowed = CommandSpec::all().map(|command| command.name).collect();
        Self { allowed, starts_full: true, rules: Vec::new() }
    }

    /// Applies a rule. `name` follows its sign, and is in lowercase.
    pub(super) fn apply(&mut self, grants: bool, name: &str) -> Result<(), String> {
        let selected = match name.strip_prefix('@') {
            Some("all") => {
                *self = if grants { Self::all() } else { Self::default() };
                return Ok(());
            }
            Some(category) if has_word(LATER_CATEGORIES, category) => Vec::new(),
            Some(category) => {
                let unknown = || format!("unknown category {:?}", excerpt(name.as_bytes()));
                let mut commands = in_category(category).ok_or_else(unknown)?;
                commands.retain(|command| !grants || category == "admin" || !needs_admin(command));
                commands
            }
            None => {
                // `+ring` must not grant RING EVICT. RECORDS has only such subcommands, so `+records` means them.
                let is_meant = |command: &&CommandSpec| command.name == name || name == "records";
                let mut commands = named(name)?;
                commands.retain(|command| !grants || is_meant(command) || !needs_admin(command));
                commands
            }
        };
        for command in selected {
            if grants {
                self.allowed.insert(command.name)
            } else {
                self.allowed.remove(command.name)
            };
        }
        self.rules.push(format!("{}{name}", if grants { '+' } else { '-' }));
        Ok(())
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.allowed.contains(name)
    }

    pub(super) fn is_full(&self) -> bool {
        self.starts_full && self.rules.is_empty()
    }
}

impl fmt::Display for CommandSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.starts_full { "+@all" } else { "-@all" })?;
        self.rules.iter().try_for_each(|rule| write!(f, " {rule}"))
    }
}
