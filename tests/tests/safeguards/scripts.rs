//! The limits of scripts. A script that exceeds one writes nothing, and the node keeps serving.

use std::{io::Write as _, thread};

use tests::{
    cluster::{Cluster, PATIENT},
    documents,
    process::eventually,
    session::{Session, is_like},
};

pub const TIME: &str = "ERR script exceeded its time limit of 1 s; nothing was written";
const MEMORY: &str = "ERR script exceeded its memory limit of 16 MiB; nothing was written";
const ANY_ERROR: &str = "ERR …";

/// Returns a command whose script writes its key, and then runs `body`.
fn after_write(key: &str, body: &str) -> String {
    format!(r#"EVAL "redis.call('SET', KEYS[1], 'written') {body}" 1 {key}"#)
}

/// Like [`Session::expect`], for scripts that compute for a while. Their time limit is in wall time, so a busy machine may
/// stop one before it shows the expected result. It has then written nothing, and runs again.
fn expect_result(session: &mut Session, transcript: &[(&str, &str)]) {
    for (line, pattern) in transcript {
        let reply = eventually(&format!("{line:.200} ends within its time limit"), || {
            Some(session.ask(line)).filter(|reply| reply != TIME || is_like(reply, pattern))
        });
        assert!(is_like(&reply, pattern), "{line:.200}: expected {pattern:.200}, got {reply:.400}");
    }
}

/// Runs the scripts concurrently, each on a key of its own. Asserts their errors, and that they wrote nothing.
fn assert_stopped(cluster: &Cluster, cases: &[(&str, &str)]) {
    thread::scope(|scope| {
        for (number, (body, error)) in cases.iter().enumerate() {
            let mut session = cluster.session(0);
            let key = format!("k{number}");
            scope.spawn(move || {
                expect_result(
                    &mut session,
                    &[
                        (&format!("SET {key} before"), "OK"),
                        (&after_write(&key, body), error),
                        (&format!("GET {key}"), "before"),
                        (&after_write(&key, "return 1"), "1"),
                        (&format!("GET {key}"), "written"),
                    ],
                );
            });
        }
    });
}

fn eval(session: &mut Session, script: &str) -> String {
    session.ask(&format!(r#"EVAL "{script}" 0"#))
}

#[test]
fn endless_loop_is_stopped_even_if_it_catches_errors() {
    let endless = "function() while true do end end";
    let bodies = [
        "while true do end".into(),
        "while true do redis.pcall('GET', KEYS[1]) end".into(),
        format!("while true do pcall({endless}) end"),
        format!("pcall({endless}) return 1"),
        format!("while true do xpcall({endless}, {endless}) end"),
        format!("table.sort({{1, 2}}, {endless})"),
        "local function again() return again() end again()".into(),
        // Few instructions, each of them slow.
        "local s = ('a'):rep(2^21) while true do s:upper() end".into(),
    ];
    let cases = bodies.each_ref().map(|body: &String| (body.as_str(), TIME));
    assert_stopped(&Cluster::start(1, &PATIENT), &cases);
}

#[test]
fn other_clients_are_served_while_a_script_loops() {
    let cluster = Cluster::start(1, &[&PATIENT[..], &["--workers", "1"]].concat());
    let mut other = cluster.session(0);
    let mut count = 0;

    // A node that is blocked by a script completes a round before it and one after it, however often it runs. How many
    // more fit in the time limit depends on the machine.
    eventually("more than five rounds during one script", || {
        let mut looping = cluster.session(0);
        looping.send(&after_write("k", "while true do end")).unwrap();
        let waiting = thread::spawn(move || looping.receive().unwrap());

        let before = count;
        while !waiting.is_finished() {
            count += 1;
            other.expect(&[
                ("GET k", "nil"),
                ("INCR n", &count.to_string()),
                (&after_write("other", "return 1"), "1"),
            ]);
        }

        assert_eq!(waiting.join().unwrap(), TIME);
        (count - before > 5).then_some(())
    });
}

#[test]
fn script_that_outgrows_its_memory_is_stopped() {
    let cluster = Cluster::start(1, &PATIENT);
    let doubling = "local s = 'a' while true do s = s .. s end";
    for body in [
        doubling,
        "return #('a'):rep(2^30)",
        "pcall(string.gsub, ('a'):rep(2^15), '.+', ('%0'):rep(2^15))",
        &format!("pcall(error) pcall(pcall, function() {doubling} end)"),
        "local t = {} for i = 1, 1e9 do t[i] = {unpack(t, 1, 5000)} end",
        &format!("pcall(function() {doubling} end) return 1"),
    ] {
        assert_stopped(&cluster, &[(body, MEMORY)]);
    }
    let large = r#"EVAL "return #('a'):rep(2^10):rep(2^12)" 0"#;
    expect_result(&mut cluster.session(0), &[(large, "4194304")]);
    let peak = cluster.nodes[0].peak_memory();
    assert!(peak < 256 << 20, "the node used {peak} bytes");
}

#[test]
fn ordinary_patterns_run_on_long_strings() {
    let cluster = Cluster::start(1, &[]);
    let padded = "string.rep('x', 2000) .. ' 1970-01-02 10:20:30'";
    let time = format!("return {{string.match({padded}, '(%d+)-(%d+)-(%d+) (%d+):(%d+):(%d+)')}}");
    let fields = "return select(2, string.gsub(string.rep('ab,', 20000), '[^,]+', ''))";
    expect_result(
        &mut cluster.session(0),
        &[
            (&format!(r#"EVAL "{time}" 0"#), "[1970, 01, 02, 10, 20, 30]"),
            (&format!(r#"EVAL "{fields}" 0"#), "20000"),
            (r#"EVAL "return #(' ' .. ('a'):rep(5000) .. ' '):match('^%s*(.-)%s*$')" 0"#, "5000"),
            (
                r#"EVAL "return #(('p'):rep(5000) .. ' b c'):match('(%S+)%s+(%S+)%s+(%S+)')" 0"#,
                "5000",
            ),
            (r#"EVAL "return #('a'):rep(2^15):match(('a?'):rep(2^15))" 0"#, "32768"),
            (r#"EVAL "string.find('a', ('.'):rep(2^16 + 1))" 0"#, "ERR …limit of 65536 bytes"),
            (r#"EVAL "error({code = 1})" 0"#, "ERR unknown error"),
        ],
    );
}

#[test]
fn time_limit_interrupts_pattern_matching() {
    let backtracking = "('a'):rep(5000), ('a*'):rep(20) .. 'b'";
    let bodies = [
        format!("string.find({backtracking})"),
        format!("pcall(string.match, {backtracking})"),
        format!("string.gmatch({backtracking})()"),
        format!("string.gsub({backtracking}, '')"),
        format!("string.gsub({backtracking}, {{}})"),
        "string.gsub(('a'):rep(2^19), '', ('%0'):rep(2^19))".into(),
        "string.find(('('):rep(2^20), '%b()')".into(),
        "local s = ('a'):rep(2^20) string.find(s:rep(3), s .. 'b', 1, true)".into(),
    ];
    let cases = bodies.each_ref().map(|body: &String| (body.as_str(), TIME));
    assert_stopped(&Cluster::start(1, &PATIENT), &cases);
}

fn node_with_four_workers() -> Cluster {
    Cluster::start(1, &[&PATIENT[..], &["--workers", "4"]].concat())
}

#[test]
fn time_limit_interrupts_compilation() {
    let cluster = node_with_four_workers();
    let chain = format!("local a return {}1", "a or ".repeat(52_000));
    let long = format!("local n = 0 {}", "n = n + (function() return #'ab' end)() ".repeat(2_000));
    expect_result(
        &mut cluster.session(0),
        &[
            (&format!(r#"SCRIPT LOAD "{chain}""#), TIME),
            (&format!(r#"EVAL "{long} return n" 0"#), "4000"),
            (&format!(r#"EVAL "{long} error('late')" 0"#), "ERR user_script:1: late"),
            (
                &format!(r#"EVAL "{long} '\xff" 0"#),
                "ERR Error compiling …user_script:1: unfinished string…",
            ),
            (&format!(r#"EVAL "\x1bLuaQ{long}" 0"#), "ERR …attempt to load a binary chunk…"),
        ],
    );
}

#[test]
fn manual_errors_report_an_earlier_write_of_the_script() {
    let page = documents::read("docs/store/commands.md");
    let codes: Vec<_> = page
        .lines()
        .filter_map(|row| Some(row.strip_prefix("| `")?.split_once("` | No |")?.0))
        .collect();
    assert!(codes.contains(&"NOSCRIPT"), "{codes:?}");
    let cluster = node_with_four_workers();
    let mut session = cluster.session(0);
    for error in codes.iter().flat_map(|code| [code.to_string(), format!("{code} text")]) {
        let wrapped = format!("{error} (returned by a script that wrote its key)");
        session.expect(&[
            (&format!(r#"EVAL "return {{err = '{error}'}}" 1 k"#), &error),
            (&after_write("k", &format!("error({{err = '{error}'}})")), &error),
            ("GET k", "nil"),
            (&after_write("k", &format!("return {{err = '{error}'}}")), &wrapped),
            ("GETDEL k", "written"),
        ]);
    }
    session.expect(&[(&after_write("k", "return {err = 'BUSYKEY own'}"), "BUSYKEY own")]);
}

#[test]
fn memory_limit_does_not_count_garbage() {
    let script = "local s, kept = ('a'):rep(2^10):rep(2^10), {} \
                  for i = 1, 40 do kept[i % 9 + 1] = s .. i end return #kept";
    let cluster = Cluster::start(1, &PATIENT);
    expect_result(&mut cluster.session(0), &[(&format!(r#"EVAL "{script}" 0"#), "9")]);
}

#[test]
fn random_generator_belongs_to_one_run() {
    let cluster = Cluster::start(1, &PATIENT);
    let mut session = cluster.session(0);
    let draw = "for i = 1, 5000 do math.random() end return math.random(1e9)";
    let seeded =
        session.pipeline(&vec![format!(r#"EVAL "math.randomseed(7) {draw}" 0"#); 16].join("\n"));
    assert!(seeded.iter().all(|number| *number == seeded[0]), "{seeded:?}");
    eval(&mut session, "math.randomseed(7)");
    let unseeded = eval(&mut session, draw);
    assert_ne!(unseeded, seeded[0]);
    assert_ne!(unseeded, eval(&mut session, draw));
}

/// Occupies every script thread for this many seconds. Returns the connection that waits for those scripts.
fn occupy_threads(cluster: &Cluster, seconds: usize) -> Session {
    let mut session = cluster.session(0);
    let endless = vec![r#"EVAL "while true do end" 0"#; 8 * seconds].join("\n");
    session.send(&format!("PING\n{endless}")).unwrap();
    assert_eq!(session.receive().unwrap(), "PONG");
    session
}

/// Waits for the scripts before it on the key, and returns the value.
const READ_BY_SCRIPT: &str = r#"EVAL "return redis.call('GET', KEYS[1])" 1 k"#;

#[test]
fn client_deadline_keeps_a_script_from_overwriting_a_later_write() {
    let cluster = Cluster::start(1, &PATIENT);
    let mut hasty = cluster.session(0);
    let mut other = cluster.session(0);
    hasty.expect(&[("CLIENT DEADLINE 5", "OK")]);
    // The deadline passes while the script runs, and then while it waits.
    for is_waiting in [false, true] {
        let _busy = is_waiting.then(|| occupy_threads(&cluster, 1));
        hasty.ask(&after_write("k", "for i = 1, 5e6 do end"));
        other.expect(&[("SET k later", "OK"), (READ_BY_SCRIPT, "later")]);
    }
}

#[test]
fn broken_connection_cancels_its_waiting_script() {
    let cluster = Cluster::start(1, &PATIENT);
    let _busy = occupy_threads(&cluster, 2);
    let mut stream = cluster.stream(0);
    let mut other = cluster.session(0);
    stream.write_all(format!("PING\r\n{}\r\n", after_write("k", "")).as_bytes()).unwrap();
    // Closing with an unread reply resets the connection.
    stream.peek(&mut [0]).unwrap();
    drop(stream);
    other.wait_for("INFO clients", "…connected_clients:2…");
    other.expect(&[("SET k later", "OK"), (READ_BY_SCRIPT, "later")]);
}

#[test]
fn wait_for_a_script_thread_is_bounded() {
    let cluster = Cluster::start(1, &["--request-timeout", "100ms"]);
    let mut session = occupy_threads(&cluster, 3);
    let replies: Vec<_> = (0..24).map(|_| session.receive().unwrap()).collect();
    let overdue = replies.iter().filter(|it| is_like(it, "UNAVAILABLE …nothing was written…"));
    assert!(overdue.count() >= 16, "{replies:?}");
    session.wait_for(r#"EVAL "return 1" 0"#, "1");
}

#[test]
fn deep_or_huge_reply_and_deep_recursion_write_nothing() {
    let cluster = Cluster::start(1, &PATIENT);
    let nested = |levels| format!("local t = 1 for i = 1, {levels} do t = {{t}} end return t");
    for body in [
        &nested(33),
        &nested(50_000),
        "local t = {} t[1] = t return t",
        "return ('a'):rep(2^10):rep(2^12 + 1)",
        // Small in Lua, because the elements share their contents.
        "local t = {1} for i = 1, 30 do t = {t, t} end return t",
        "local s, t = ('a'):rep(2^20), {} for i = 1, 1000 do t[i] = s end return t",
        "local function deeper() return 1 + deeper() end return deeper()",
        "local function deeper() return string.gsub('a', 'a', deeper) end return deeper()",
    ] {
        assert_stopped(&cluster, &[(body, ANY_ERROR)]);
    }
    let deepest = format!("{}1{}", "[".repeat(32), "]".repeat(32));
    assert_eq!(eval(&mut cluster.session(0), &nested(32)), deepest);
}

#[test]
fn script_has_no_files_no_loader_and_no_state_from_earlier_runs() {
    let cluster = Cluster::start(1, &PATIENT);
    let mut session = cluster.session(0);
    let names = "os io debug package require module load loadstring loadfile dofile coroutine";
    for name in names.split(' ') {
        let present = format!(
            "local ok, value = pcall(function() return {name} end) return ok and value ~= nil"
        );
        assert_eq!(eval(&mut session, &present), "nil", "{name}");
    }
    eval(&mut session, "pcall(rawset, _G, 'left', 1) pcall(rawset, string, 'len', 1)");
    assert_eq!(
        eval(&mut session, "return {type(rawget(_G, 'left')), string.len('ab')}"),
        "[nil, 2]"
    );
}

#[test]
fn script_reaches_only_its_declared_key() {
    let cluster = Cluster::start(1, &[&PATIENT[..], &["--allow-flush"]].concat());
    let mut session = cluster.session(0);
    session.expect(&[
        ("SET other kept", "OK"),
        (r#"EVAL "return 1" 2 a b"#, "ERR a script may declare one key at most; nothing was done"),
        (r#"EVAL "return redis.call('DEL', 'other')" 0"#, ANY_ERROR),
    ]);
    for call in [
        "'GET', 'other'",
        "'SET', 'other', 'v'",
        "'MGET', KEYS[1], 'other'",
        "'MSET', KEYS[1], 'v', 'other', 'v'",
        "'DEL', KEYS[1], 'other'",
        "'KEYS', '*'",
        "'FLUSHALL'",
        "'RING'",
        "'SET', KEYS[1], ('v'):rep(201)",
        "'APPEND', KEYS[1], ('v'):rep(200)",
    ] {
        assert_stopped(&cluster, &[(&format!("return redis.call({call})"), ANY_ERROR)]);
    }
    session.expect(&[("GET other", "kept"), (&after_write(&"k".repeat(51), ""), ANY_ERROR)]);
}

#[test]
fn each_call_of_a_script_needs_the_permission_of_its_user() {
    let users = tempfile::NamedTempFile::new().unwrap();
    let rules = "user default on nopass ~* +@all\nuser app on nopass ~app:* +@all -del\nuser reader on nopass %R~* +@all\n";
    std::fs::write(&users, rules).unwrap();
    let acl = ["--acl-file", users.path().to_str().unwrap()];
    let cluster = Cluster::start(1, &[&PATIENT[..], &acl].concat());
    let mut admin = cluster.session(0);
    let mut session = cluster.session(0);
    let delete = after_write("app:k", "return redis.call('DEL', KEYS[1])");
    // The cached script must not keep the permissions of its first caller.
    admin.expect(&[(&delete, "1"), ("SET app:k before", "OK")]);
    session.expect(&[
        ("AUTH app any", "OK"),
        (&delete, "NOPERM …'del'…"),
        (r#"EVAL "return redis.acl_check_cmd('GET', 'app:k')" 0"#, "1"),
        (r#"EVAL "return redis.acl_check_cmd('GET', 'other')" 0"#, "nil"),
        (r#"EVAL "return redis.acl_check_cmd('DEL', 'app:k')" 0"#, "nil"),
        (&after_write("other", ""), "NOPERM …"),
        ("AUTH reader any", "OK"),
        (&after_write("app:k", ""), "NOPERM …"),
        (&after_write("app:k", "").replace("EVAL", "EVAL_RO"), "NOPERM …"),
        (r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 app:k"#, "before"),
    ]);
    admin.expect(&[
        ("MGET app:k other", "[before, nil]"),
        ("ACL LOG", "…object, del, username, app…"),
    ]);
}

#[test]
fn source_is_limited_and_the_cache_drops_its_oldest_scripts() {
    const LIMIT: usize = 256 << 10;
    let cluster = Cluster::start(1, &PATIENT);
    let mut session = cluster.session(0);
    let source =
        |number: usize, size: usize| format!("'return {number:02}{}'", " ".repeat(size - 9));
    for command in ["SCRIPT LOAD {}", "EVAL {} 0"] {
        let reply = session.ask(&command.replace("{}", &source(0, LIMIT + 1)));
        assert!(is_like(&reply, "ERR …the limit is 262144"), "{reply}");
    }
    // One more than fit in 8 MiB.
    let load = |number| session.ask(&format!("SCRIPT LOAD {}", source(number, LIMIT)));
    let hashes: Vec<String> = (0..=32).map(load).collect();
    session.expect(&[
        (&format!("EVALSHA {} 0", hashes[0]), "NOSCRIPT …"),
        (&format!("EVALSHA {} 0", hashes[2]), "2"),
        (&format!("EVALSHA {} 0", hashes[32]), "32"),
    ]);
}
