//! `check` on the data and the files that people have.

use std::{fs::File, io::Write as _};

use flate2::{Compression, write::GzEncoder};

use super::{
    check::{STALE_READ, check},
    command::Directory,
};

/// Returns EDN for records such as `0 ok write 5`, which are separated by `;`. The type `do` is an invocation and its success.
fn edn(records: &str) -> String {
    let mut text = String::new();
    for record in records.split(';') {
        let [process, kind, function, value] = Vec::from_iter(record.trim().splitn(4, ' '))[..]
        else {
            panic!("{record}")
        };
        for kind in if kind == "do" { vec!["invoke", "ok"] } else { vec![kind] } {
            text +=
                &format!("{{:process {process}, :type :{kind}, :f :{function}, :value {value}}}\n");
        }
    }
    text
}

#[track_caller]
fn assert_verdict(flags: &str, history: &str, code: i32, part: &str) {
    let output = check(flags, history);
    let text = output.stdout + &output.stderr;
    assert_eq!(output.code, code, "{history}{text}");
    assert!(text.contains(part), "expected {part:?} in: {text}");
}

/// Checks a table, each of whose lines has flags, records, an exit code and a part of the output.
#[track_caller]
fn assert_verdicts(table: &str) {
    for line in table.trim().lines() {
        let [flags, records, code, part] = Vec::from_iter(line.split('|').map(str::trim))[..]
        else {
            panic!("{line}")
        };
        assert_verdict(flags, &edn(records), code.parse().unwrap(), part);
    }
}

/// Returns consecutive operations of our own format, with these further fields.
fn native(operations: &[&str]) -> String {
    let line = |(time, fields)| {
        format!(
            "{{\"client\": \"a\", \"invoked\": 1700000000.{time}25, \"completed\": 1700000000.{time}5, {fields}}}\n"
        )
    };
    operations.iter().enumerate().map(line).collect()
}

#[test]
fn nothing_passes_silently() {
    assert_verdicts(
        r#"
        register | 0 do write 11; 0 do write 12; "reader" do read 11 | 1 | "reader": read → 11
        register | :nemesis info start nil; 0 do read nil | 0 | skipped: 1 record of the nemesis
        register | 0 do write 11; 1 do read "11" | 1 | found "11"
        register | 0 do write :a; 1 do read "a" | 1 | found "a"
        register | 0 invoke write 1; 0 ok write 2 | 2 | contradicts its invocation in line 1
        register | 0 invoke write 1; 0 fail write 2 | 2 | contradicts
        register | 0 Invok write 1; 0 ok write 1 | 2 | unknown type `Invok`
        key-value | 0 do write [1 5]; 0 do write [2 6]; 1 invoke read [1 nil]; 1 ok read [2 5] | 2 | contradicts
        transactions | 0 invoke txn [[:r 1 nil]]; 0 ok txn [[:r 2 []]] | 2 | contradicts
        set | 0 do add 5; 1 do read [5]; 1 do read []; 2 invoke read nil :final? true; 2 fail read nil | 2 | final read
        set | 1 do read []; 0 do add 5; 2 invoke read nil; 2 info read nil | 2 | final read has not succeeded
        set | 0 do add 4; 1 do read [4]; 0 do add 5 | 0 | not checked: the loss of 1 acknowledged write
        bank | 0 do transfer {:from 0 :to 1 :amount 1} | 2 | no read"#,
    );
}

#[test]
fn history_that_cannot_show_a_lost_write_has_no_verdict() {
    assert_verdicts(
        r#"
        register | 0 do write 1; 1 invoke read nil; 1 fail read nil | 2 | no read has succeeded
        register | 0 do write 1; 0 do cas [1 2]; 1 invoke read nil | 2 | no read has succeeded
        register | 1 do read nil; 0 do write 1 | 2 | no successful read follows a write
        register | 0 do write 1; 0 do cas [1 2] | 0 | passed
        key-value | 0 do write [1 5]; 1 do read [2 nil] | 2 | no successful read follows
        key-value | 0 do write [1 5]; 0 do write [2 6]; 1 do read [2 6] | 0 | the writes of 1 key
        key-value | 0 do append "a" :key "k" | 2 | no successful read follows
        counter | 0 do add 5 | 2 | no successful read follows
        set | 1 do read []; 0 do add 5 | 2 | no final read follows
        log | 0 invoke append 5; 0 ok append [1 5] | 2 | no final read follows
        transactions | 0 do txn [[:append 1 5]] | 2 | no successful read follows
        rw-register | 0 do txn [[:w 1 5]] | 2 | no successful read follows
        bank | 1 do read [4 6]; 0 do transfer {:from 0 :to 1 :amount 1} | 2 | no successful read follows"#,
    );
}

#[test]
fn any_value_is_data() {
    assert_verdicts(
        r#"
        key-value | 0 do write [7 1]; 0 do write ["7" 2]; 1 do read [7 1] | 0 | passed
        key-value | [1,2] do write [[:a -1] #{1 2}]; nil do read [(:a -1N) #{2 1}] | 0 | passed
        key-value | 0 do put 1 :key "a"; 0 do get nil :key "a" | 1 | get "a"
        register | 0 do write "red"; 0 do write "blue"; 1 do read "red" | 1 | left "blue"
        register | 0 do write 3; 0 do write nil; 1 do read nil | 0 | passed
        register | 0 invoke write nil; 0 ok write 5; 1 do read 5 | 0 | passed
        register | 0 invoke write nil; 0 ok write 5; 0 invoke write nil; 1 do read 6 | 2 | only the completions
        register | 0 invoke write 1; 0 info write :timed-out; 1 do read 1 | 0 | passed
        register | 0 do read 0 | 1 | the initial value is nil
        register --initial 0 | 0 do read 0 | 0 | passed
        counter | 0 do add 5; 0 do add -2; 1 do read 3 | 0 | passed
        counter --initial -4 | 0 do add 1; 1 do read -4 | 1 | was -3
        counter --stale-reads true | 0 do add 1; 1 do read 0; 1 do read 1 :final? true | 0 | not checked
        broadcast | 0 do broadcast 41; 0 do broadcast 42; 1 do read [42] | 1 | lost element
        transactions | 0 do txn [[:append :cart 41]]; 1 do txn [[:r :cart []]] | 1 | key :cart without 41"#,
    );
}

#[test]
fn completions_need_no_invocations() {
    assert_verdicts("
        transactions --isolation read-committed | 0 fail txn [[:append 8 41]]; 1 ok txn [[:append 9 42] [:r 8 [41]]] | 1 | G1a
        register | 0 ok write 1; 1 ok read nil | 0 | not checked: when each operation starts
        register | 0 ok write 1; 0 ok read nil | 1 | left 1
        set | 0 ok add 1; 1 ok read [] | 1 | lost element");
}

#[test]
fn further_workloads_have_their_anomalies() {
    assert_verdicts(
        r#"
        transactions --isolation read-committed | 0 invoke txn [[:w 8 41]]; 0 fail txn [[:w 8 41]]; 1 do txn [[:r 8 41]] | 1 | G1a
        rw-register | 0 do txn [[:w :x 1]]; 0 do txn [[:w :x 2]]; 1 do txn [[:r :x 1]] | 1 | G-single-realtime
        rw-register | 0 do txn [[:w :x 1]]; 0 do txn [[:w :x 2]]; 1 do txn [[:r :y nil]] | 0 | blind writes
        unique-ids | 0 do generate ["n1" 1]; 1 do generate ["n1" 1] | 1 | both received ["n1" 1]
        unique-ids | 0 do generate 1; 1 do generate "1" | 0 | passed
        bank | 0 do read {:a 4 :b 6}; 1 do read {:a 4 :b 7} | 1 | 11 instead of 10
        bank --total 9 | 0 do read [4 6] | 1 | wrong total
        bank | 0 do read {:a 0 :b 6}; 1 do read {:a nil :b 6} | 1 | wrong accounts
        bank | 0 do read {:a -4 :b 6} | 1 | -4 in account :a
        bank --negative-balances true | 0 do read {:a -4 :b 6} | 0 | (--total)"#,
    );
}

#[test]
fn all_that_clojure_prints_is_read() {
    let nested_keys = format!("{}:a{}", "{".repeat(40), " 1}".repeat(40));
    let others = r#"[12N 1.50M 1/2 ##Inf 1.0E-4 \a \) \newline "caf\u00e9\f\b\0" #"a\d\"" #'a/b #:a{:b 1} ^:m a #_ignored
        #inst "2020" #object[a.B 0x1f "c"] #error {:via []} #<Date Mon> #a.B{:c 1}]"#;

    for value in [&nested_keys, others] {
        assert_verdict(
            "register",
            &edn(&format!("0 do write {value}; 1 do read {value}")),
            0,
            "passed",
        );
        assert_verdict(
            "register",
            &edn(&format!("0 do write 1 :error {value}; 1 do read nil")),
            1,
            "left 1",
        );
    }
}

#[test]
fn own_format_takes_fractions_further_fields_and_a_numbers_own_spelling() {
    let write = r#""op": "write", "value": 11, "ok": null, "type": "rpc""#;
    for (read, code, part) in [
        (r#""ok": "11""#, 0, "skipped: the field `type`"),
        (r#""ok": "011""#, 1, "found \"011\""),
        (r#""ok": 0"#, 1, "100.000      125.000"),
        (r#""value": 0"#, 2, "history:2: a completed operation needs its outcome"),
    ] {
        assert_verdict(
            "register",
            &native(&[write, &format!(r#""op": "read", {read}"#)]),
            code,
            part,
        );
    }

    let ids =
        [1, 2].map(|last| format!(r#""op": "generate", "ok": 12345678901234567890123{last}"#));
    assert_verdict("unique-ids", &native(&[&ids[0], &ids[1]]), 0, "passed");
}

#[test]
fn plain_violation_needs_no_search() {
    let each = |record: &str| {
        String::from_iter((1..=30).map(|number| format!("{number} {record} {number};")))
    };
    let adds = each("invoke add") + &each("info add");
    assert_verdict("counter --budget 1", &edn(&(adds + "0 do read 1000")), 1, "between 0 and 465");

    let writes = each("invoke write") + &each("ok write");
    assert_verdict(
        "register --budget 1",
        &edn(&format!("{writes}0 do read 99")),
        1,
        "nothing has written that",
    );
    assert_verdict(
        "register --budget 1",
        &edn(&format!("{writes}0 do read 1; 0 do read 2")),
        1,
        "left 1",
    );

    let hard = format!("{writes}0 invoke read nil; 1 do read 1; 0 ok read 2");
    assert_verdict("register --budget 1", &edn(&hard), 2, "raise --budget from 1");
}

#[test]
fn columns_are_read_from_a_file_and_from_a_log() {
    let lines = [
        "0\t:invoke\t:write\t11",
        "0\t:ok\t:write\t11",
        ":nemesis\t:info\t:start\t{unbalanced",
        "1\t:invoke\t:read\tnil",
        "1\t:fail\t:read\tnil\tERROR: aborted\n  Hint: retry",
        "0\t:invoke\t:cas\t[11 12]",
        "0\t:ok\t:cas\t[11 12]",
        "1 :invoke :read nil",
        "1 :ok :read 11",
    ];
    for prefix in [
        "",
        "INFO  jepsen.util - ",
        "2020-01-01 10:00:00,000{GMT}\tINFO\t[worker 0] jepsen.print: ",
    ] {
        let text = lines.map(|line| format!("{prefix}{line}\n")).concat();
        assert_verdict("register", &text, 1, "skipped: 1 record of the nemesis, 1 line without");
    }
    assert_verdict("register", "0 :ok :write 1\n0 ok read 2", 2, "history:2: expected");
}

#[test]
fn gzip_and_the_standard_input_read_like_a_file() {
    let gzip = |bytes: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let packed = gzip(STALE_READ.as_bytes());
    assert_eq!(
        check("key-value", &packed).stdout,
        check("key-value", STALE_READ).exits_with(1).stdout
    );
    check("key-value", &packed[..40]).assert_error("in gzip");
    check("key-value", gzip(&[b' '; 1 << 20]).repeat(65)).assert_error("limit of 64 MiB");

    let directory = Directory::new();
    directory.write("history", packed);
    let input = File::open(directory.path("history")).unwrap();
    assert_eq!(
        directory.command("check - -w key-value").stdin(input).output().unwrap().status.code(),
        Some(1)
    );
}

#[test]
#[cfg(unix)]
fn name_of_a_file_stays_text() {
    let name = "a\u{1b}[2J\u{202e}";
    for content in [Some(STALE_READ), Some("{"), None] {
        let directory = Directory::new();
        content.inspect(|content| directory.write(name, content));

        for command in ["check -w key-value", "run"] {
            let output = directory.run(&format!("{command} {name}"));
            let text = output.stdout + &output.stderr;
            assert!(text.contains(r"a\u{1b}[2J\u{202e}"), "{text}");
            assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text}");
        }
    }
}

#[test]
fn habits_of_clients_are_understood_or_named() {
    assert_verdicts(
        "
        register | 0 invoke write 1; 0 ok write :ok; 0 invoke cas [1 2]; 0 ok cas true; 0 do read 2 | 0 | 3 operations
        register | 0 do write 1 :key 1; 0 do read 1 :key 2 | 0 | skipped: the field `key`
        set | 0 do add [0 1]; 0 invoke read [0 nil]; 0 ok read [0 #{1}] | 2 | one of several keys
        broadcast | 0 do broadcast 1; 0 do read []; 1 do read [1] | 0 | whether all nodes converge
        lock | 0 do acquire nil; 1 invoke acquire nil; 1 ok acquire false | 0 | 2 operations
        ",
    );
    assert_verdict("counter", &native(&[r#""op": "increment", "ok": " 1\n""#]), 0, "1 operation");
    assert_verdict("register", "{:process 0, :type :ok}", 2, "needs its function in `f`");
}

#[test]
fn string_without_quotes_fills_its_column() {
    let history = "0\t:ok\t:write\thello world\n0\t:ok\t:read\thello there\n";
    assert_verdict("register", history, 1, "hello there");
    assert_verdict("register", &history.replace("there", "world"), 0, "2 operations");
}

#[test]
fn transactions_need_no_function() {
    let history = |last: &str| {
        format!(
            "{{:index 0 :process 1 :type :invoke :value [[:append 7 1] [:append 8 1]]}}
             {{:index 1 :process 1 :type :ok :value [[:append 7 1] [:append 8 1]]}}
             {{:index 2 :process 2 :type :invoke :value [[:r 7 nil] [:r 8 nil]]}}
             {{:index 3 :process 2 :type :ok :value [[:r 7 [1]] [:r 8 {last}]]}}"
        )
    };
    assert_verdict("list-append", &history("[1]"), 0, "2 operations");
    assert_verdict("list-append", &history("[]"), 1, "FAILED G-single");
    assert_verdict("register", &history("[1]"), 2, "needs its function in `f`");

    // The examples of Elle's manual lack invocations and processes too.
    let cycle =
        "[{:type :ok, :value [[:w :a 1] [:r :b 2]]} {:type :ok, :value [[:w :b 2] [:r :a 1]]}]";
    assert_verdict("rw-register", cycle, 1, "FAILED G1c");
}

#[test]
fn appends_extend_the_string_of_a_key() {
    assert_verdicts(
        r#"
key-value | 0 do get "" :key 1; 0 do append "a" :key 1; 0 do append "b" :key 1; 0 do get "ab" :key 1 | 0 | 4 operations
key-value | 0 do append [1 "a"]; 0 do append [2 "b"]; 0 do get [1 "a"]; 0 do get [3 nil]      | 0 | 4 operations
key-value | 0 do append [1 "a"]; 0 do put [1 "b"]; 0 do append [1 "\"c"]; 0 do get [1 "b\"c"] | 0 | 4 operations
key-value | 0 invoke append [1 "a"]; 1 do append [1 "b"]; 1 do get [1 "b"]; 1 do get [1 "ba"] | 0 | 4 operations
key-value --initial "x" | 0 do append [1 "a"]; 0 do get [1 "xa"]                              | 0 | 2 operations
key-value | 0 do append [1 "a"]; 0 do append [1 "b"]; 0 do get [1 "ba"]                       | 1 | returned "ba"
key-value | 0 do append [1 "a"]; 0 do get [1 "aa"]                                            | 1 | another string
key-value | 0 do append [1 "a"]; 0 do get [1 "a"]; 0 do get [1 ""]                            | 1 | allows only "a"
key-value | 0 invoke append [1 "a"]; 0 fail append [1 "a"]; 1 do get [1 "a"]                  | 1 | linearizability
key-value | 0 do append [1 5]                                                                 | 2 | expected a string
key-value | 0 do append [1 "a"]; 0 do cas [1 ["a" "b"]]                                       | 2 | only `get` and `put`
register  | 0 do append "a"                                                                   | 2 | unknown operation
"#,
    );

    // In our own format, these strings are numbers too.
    let digits = |result: &str| {
        let get = format!(r#""op": "get", "key": 1, "ok": "{result}""#);
        let append = r#""op": "append", "key": 1, "value": "123456", "ok": null"#;
        native(&[append, append, &get])
    };
    assert_verdict("key-value", &digits("123456123456"), 0, "3 operations");
    assert_verdict("key-value", &digits("123456"), 1, "linearizability");
}
