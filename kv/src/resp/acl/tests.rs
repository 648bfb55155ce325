use super::*;
use crate::resp::{
    codec::{frame::Parser, reply},
    table::{Lookup, spec::CommandSpec},
};

const HASH_OF_P: &str = "148de9c5a7a44d19e56cd9ae1a554bf67847afb0c58f6e12fa29ac7ddfca9940";

fn user(rules: &str) -> Arc<User> {
    Users::parse(&format!("user u {rules}")).unwrap().get(b"u").unwrap().clone()
}

fn allows(user: &User, command: &str) -> bool {
    let mut bytes = Vec::new();
    let mut parser = Parser::default();
    reply::command(&mut bytes, &command.split(' ').collect::<Vec<_>>());
    parser.parse(&bytes).unwrap();
    let args = parser.args(&bytes);
    let Lookup::Entry(spec) = CommandSpec::lookup(args.get(0), args.from(1)) else {
        panic!("{command} is not in the table");
    };
    user.check(spec, args).is_ok()
}

fn assert_allows(rules: &str, allowed: &[&str], denied: &[&str]) {
    let user = user(rules);
    for command in allowed.iter() {
        assert!(allows(&user, command), "{rules}: {command}");
    }
    for command in denied.iter() {
        assert!(!allows(&user, command), "{rules}: {command}");
    }
}

fn lines(text: &str) -> Vec<String> {
    Users::parse(text).unwrap().lines().collect()
}

#[test]
fn later_rules_override_earlier_ones() {
    assert_allows("~* +@all -@write +set", &["GET k", "SET k v"], &["DEL k", "FLUSHALL"]);
    assert_allows("~* +client -client|list", &["CLIENT ID"], &["CLIENT LIST", "GET k"]);
    assert_allows("~* +@all reset +ping", &["PING"], &["GET k"]);
}

#[test]
fn only_the_admin_category_grants_destructive_commands() {
    let commands = [
        "FLUSHALL",
        "FLUSHDB",
        "CLIENT KILL ID 1",
        "RING EVICT n2",
        "RING LEAVE n2",
        "RING JOIN a:1",
        "RING CANCEL",
        "RECORDS LIST 0 1 1",
        "RECORDS RESTORE k 1 n1",
    ];
    for category in CATEGORIES.split(' ').filter(|name| *name != "admin") {
        assert_allows(&format!("~* +@{category}"), &[], &commands);
    }
    assert_allows("~* +ring +client", &["RING", "CLIENT LIST"], &commands);
    assert_allows("~* +ring|cancel +records", &["RING CANCEL", "RECORDS LIST 0 1 1"], &["RING"]);
    assert_allows("~* +@admin", &commands, &["GET k"]);
    assert_allows("~* +@all -@admin", &["GET k"], &commands);
    assert_allows("~* +@all -@dangerous", &["GET k"], &commands);
}

#[test]
fn every_key_of_a_command_needs_its_kind_of_access() {
    assert_allows(
        "+@all ~a:* %R~r? %W~w[0-9]",
        &["MSET a:1 x w1 y", "MGET a:1 r1", "EXISTS w1", "DEL w2", "OBJECT ENCODING r1"],
        &[
            "MSET a:1 x b y",
            "MGET a:1 w1",
            "SET r1 v",
            "DEL r1",
            "GET r12",
            "MEMORY USAGE b",
            "GET a",
        ],
    );
    assert_allows("+@all ~a:*", &[], &["FLUSHALL", "RECORDS LIST 0 1 1", "RECORDS RESTORE b 1 n1"]);
    assert_allows("+@all %R~*", &["RECORDS LIST 0 1 1"], &["FLUSHALL", "RECORDS RESTORE b 1 n1"]);
}

#[test]
fn every_command_that_writes_a_key_needs_write_access() {
    let reader = user("+@all %R~*");
    for command in CommandSpec::all().filter(|command| command.flags.contains(&"write")) {
        let words = command.name.replace('|', " ") + " k k k k";
        assert!(!allows(&reader, &words), "{words}");
    }
}

#[test]
fn every_command_is_in_a_known_category() {
    for command in CommandSpec::all() {
        let is_known = |category: &&str| in_category(&category[1..]).is_some();
        assert!(!command.categories.is_empty());
        assert!(command.categories.iter().all(is_known));
    }
}

#[test]
fn fast_path_check_agrees_with_the_general_one() {
    for rules in ["", "+@all", "+@all ~*", "+get ~*", "+set ~a*", "+@all %R~a %W~b", "+@read ~?"] {
        for (user, key) in ["", "a", "b", "ab"].map(|key| (user(rules), key)) {
            let fast = [false, true].map(|is_set| user.may_get_or_set(key.as_bytes(), is_set));
            let general =
                [format!("GET {key}"), format!("SET {key} v")].map(|it| allows(&user, &it));
            assert_eq!(fast, general, "{rules} on {key:?}");
        }
    }
}

#[test]
fn any_current_password_of_an_enabled_user_authenticates() {
    let text = format!(
        "user a on >old >new <old #{HASH_OF_P}\nuser b off >p\nuser c on\nuser d on nopass"
    );
    let users = Users::parse(&text).unwrap();
    let accepts = |name: &str, password: &str| {
        users.authenticate(name.as_bytes(), password.as_bytes()).is_some()
    };
    assert!(accepts("a", "new"));
    assert!(accepts("a", "p"));
    assert!(accepts("d", "anything"));
    let wrong = [("a", "old"), ("a", ""), ("a", HASH_OF_P), ("b", "p"), ("c", ""), ("A", "new")];
    assert!(!wrong.into_iter().any(|(name, password)| accepts(name, password)));
}

#[test]
fn file_as_an_editor_saves_it_reads_like_a_clean_one() {
    let clean = lines("user a on >Pw ~App:* +@read\nuser b off");
    let saved = "\u{feff}# Users\r\n\r\n  USER a\tON  >Pw ~App:* +@READ \r\nuser b Off\r\n\r\n";
    assert_eq!(lines(saved), clean);
}

#[test]
fn list_has_the_lines_that_redis_prints() {
    let rules = "~a:* %R~ro:* &* -@all +@read +client|id";
    assert_eq!(
        lines(&format!("user r on >p {rules}\nuser default off")),
        ["user default off resetchannels -@all".into(), format!("user r on #{HASH_OF_P} {rules}")]
    );
}

#[test]
fn rules_for_redis_commands_that_orrery_lacks_are_valid() {
    let rules =
        "on sanitize-payload ~* &news:* +@all -eval -script|load -config|set +@pubsub -acl|help";
    assert_allows(rules, &["CONFIG GET x"], &[]);
}

#[test]
fn invalid_line_is_reported_without_quoting_a_password() {
    let many_rules = "user a".to_string() + &" on".repeat(MAX_RULES + 1);
    let cases = [
        ("user a >hunter hunter2", "rule 2 of user \"a\": unknown rule"),
        ("user a on #hunter2", "64 hexadecimal digits"),
        ("user a on >", "the password is empty"),
        ("user a <hunter2", "does not have the password"),
        ("user >hunter2 on", "expected a user name"),
        ("hunter2", "expected `user NAME"),
        ("user a (~x +get)", "selectors are not supported"),
        ("user a +select|0", "first argument of select"),
        ("user a -client|kil", "unknown command \"client|kil\""),
        ("user a -flushal", "unknown command"),
        ("user a +@reed", "unknown category"),
        ("user a %X~k", "expected ~PATTERN"),
        ("user a é", "unknown rule"),
        ("user first on", "defined twice"),
        (&many_rules, "limit of 1024 rules"),
    ];
    for (line, cause) in cases {
        let error = Users::parse(&format!("user first\n\n{line}")).unwrap_err().to_string();
        assert!(error.starts_with("line 3: "), "{error}");
        assert!(error.contains(cause), "{error}");
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn removing_a_category_denies_every_command_with_its_flag() {
    for (flag, category) in [
        ("write", "write"),
        ("readonly", "read"),
        ("admin", "admin"),
        ("admin", "dangerous"),
        ("fast", "fast"),
    ] {
        let user = user(&format!("~* +@all -@{category}"));
        // A script's own calls are checked.
        let flagged =
            CommandSpec::all().filter(|it| it.flags.contains(&flag) && it.group != "scripting");
        let allowed: Vec<_> = flagged.map(|it| it.name).filter(|name| user.may_run(name)).collect();
        assert!(allowed.is_empty(), "-@{category} leaves {allowed:?}");
    }
}

#[test]
fn equal_key_patterns_merge_their_access() {
    assert_allows("+@all %R~a* %W~a* %R~b* %W~b?", &["INCR a1"], &["INCR b1"]);
    assert_eq!(lines("user u %R~a %W~a ~a"), lines("user u ~a"));
}

#[test]
fn database_rules_must_allow_database_0() {
    assert_eq!(lines("user u alldbs db=3,0 ~a"), lines("user u ~a"));
    for rule in ["db=10", "resetdbs"] {
        assert!(
            Users::parse(&format!("user u {rule}")).unwrap_err().to_string().contains("database 0")
        );
    }
}
