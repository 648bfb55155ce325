//! The commands of access control.

use super::{
    common::{ADMIN, CLIENT_ADMIN_FLAGS, CLIENT_FLAGS, FAST_CONNECTION, HANDSHAKE},
    spec::Argument,
    spec::CommandSpec,
    verb::{
        AccessVerb::{self, *},
        Verb,
    },
};

const USERNAME: Argument = Argument::new("username", "string");
const PASSWORD: Argument = Argument::new("password", "string");

pub(super) const HELLO_AUTH: Argument =
    Argument::of("username_password", "block", &[USERNAME, PASSWORD]).after("AUTH").optional();

pub(super) const AUTH: CommandSpec =
    CommandSpec::new(Verb::Access(Auth), "auth", -2, "Authenticate the connection as a user")
        .redis("1.0.0", "connection")
        .with_flags(HANDSHAKE, FAST_CONNECTION, &[])
        .with_complexity("O(N) where N is the number of the user's passwords")
        .with_args(&[USERNAME.optional(), PASSWORD]);

pub(super) const ACL: CommandSpec =
    CommandSpec::new(Verb::AclContainer, "acl", -2, "A container for access control commands")
        .redis("6.0.0", "server")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(ACL_SUBCOMMANDS);

const LOG_OPERATIONS: &[Argument] =
    &[Argument::new("count", "integer"), Argument::new("reset", "pure-token").after("RESET")];

const ACL_SUBCOMMANDS: &[CommandSpec] = &[
    acl_spec(AclCat, "acl|cat", -2, "Get the categories, or the commands of one")
        .with_args(&[Argument::new("categoryname", "string").optional()]),
    acl_spec(AclGenPass, "acl|genpass", -2, "Generate a random password")
        .with_args(&[Argument::new("bits", "integer").optional()]),
    admin_spec(AclList, "acl|list", 2, "Get the users and their rules, with hashed passwords"),
    admin_spec(AclLoad, "acl|load", 2, "Reload this node's ACL file and password file"),
    admin_spec(AclLog, "acl|log", -2, "Get or clear this node's latest denials")
        .with_args(&[Argument::of("operation", "oneof", LOG_OPERATIONS).optional()]),
    admin_spec(AclUsers, "acl|users", 2, "Get the names of the users"),
    acl_spec(AclWhoAmI, "acl|whoami", 2, "Get the user of this connection"),
];

const fn acl_spec(
    verb: AccessVerb,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> CommandSpec {
    let spec = CommandSpec::new(Verb::Access(verb), name, arity, summary).redis("6.0.0", "server");
    spec.with_flags(CLIENT_FLAGS, &["@slow"], &[])
}

const fn admin_spec(
    verb: AccessVerb,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> CommandSpec {
    acl_spec(verb, name, arity, summary).with_flags(CLIENT_ADMIN_FLAGS, ADMIN, &[])
}
