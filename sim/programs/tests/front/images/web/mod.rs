//! The default load of a compose file, and the endpoints of a test.

mod omissions;

use super::compose::{assert_contains, run, with_compose};
use crate::front::command::Directory;

/// The keys that make a sweep quick. Its first seeds restart the one service.
const BRIEF: &str = "
compose = 'compose.yaml'
workload = { requests = 12, liveness = '2s', converges_within = '500ms' }
budget = { shrink_runs = 0, aimed_runs = 0 }
";

const NOTES: &str = r#"
[[endpoint.resource]]
create = { path = "/notes", body = '{"text": "note {value}"}' }
read = "/notes/{id}"
delete = "/notes/{id}"
"#;

/// Returns a stack whose service `web` has some of the traits of `server.sh`, and `test.toml` with further keys.
fn with_server(traits: &str, keys: &str) -> Option<Directory> {
    let start = "mkdir /data && touch /dev/shm/first-start && sync; exec busybox nc -ll -p 80 -e bash /app/server.sh";
    let directory = with_compose(&format!(
        "services:
          web:
            <<: *small
            command: [sh, -c, '{start}']
            environment: {{TRAITS: {traits}}}
            ports: ['8080:80']
            volumes: ['./app:/app:ro']
        "
    ))?;
    std::fs::create_dir(directory.path("app")).unwrap();
    directory.write("app/server.sh", include_str!("server.sh"));
    directory.write("app/openapi.json", include_str!("openapi.json"));
    directory.write("test.toml", format!("{BRIEF}{keys}"));
    Some(directory)
}

fn endpoint(keys: &str) -> String {
    format!(
        "[[role]]\nname = 'web'\ninitialize = false\n[[endpoint]]\nrole = 'web'\nport = 80\n{keys}"
    )
}

#[track_caller]
fn assert_fails(directory: &Directory, property: &str, evidence: &str) {
    let output = run(directory, "run test.toml --seeds 2").exits_with(1);
    assert_contains(&output.stdout, &format!("FAILED {property}"));
    assert_contains(&output.stdout, evidence);
}

#[track_caller]
fn passing_output(directory: &Directory) -> String {
    run(directory, "run test.toml --seeds 1 --verbose").exits_with(0).stdout
}

#[test]
fn linked_page_must_be_served_after_a_restart() {
    let Some(directory) = with_server("stale", "[[role]]\nname = 'web'\ninitialize = false") else {
        return;
    };
    assert_fails(&directory, "liveness", "503 the cache is cold");

    directory.write("test.toml", "compose = 'compose.yaml'\ndefault_load = false");
    run(&directory, "run test.toml --seeds 1").assert_error("nothing to check");
}

#[test]
fn scenario_that_was_saved_without_a_load_still_replays() {
    let Some(directory) = with_server("stale", "") else { return };
    let check = "[[role]]\nname = 'web'\ninitialize = false\n\
                 [[check]]\nname = 'warm'\ncommand = ['test', '-e', '/dev/shm/first-start']\nwithin = '1s'";
    directory.write("test.toml", format!("compose = 'compose.yaml'\n{check}"));
    let failure = run(&directory, "run test.toml --seeds 4 --json").exits_with(1).json();

    directory.edit(
        "test.toml",
        "[[role]]",
        "default_load = true\nworkload.liveness = '1s'\n[[role]]",
    );
    let replay = format!("replay test.toml {}", failure["scenario"].as_str().unwrap());
    assert_contains(&run(&directory, &replay).exits_with(1).stdout, "GET web:80/status");
}

#[test]
fn port_of_another_protocol_must_accept_connections_again() {
    let listen = "busybox nc -ll -p 7 -e echo -ERR";
    let text = format!(
        "services:
          store:
            <<: *small
            command: [sh, -c, 'mkdir /lock && {listen}; exec sleep infinity']
            ports: ['7:7', '9229:9229', '53:53/udp']
        "
    );
    let Some(directory) = with_compose(&text) else { return };
    directory.write(
        "test.toml",
        "compose = 'compose.yaml'\n[[role]]\nname = 'store'\ninitialize = false",
    );
    assert_fails(&directory, "liveness", "a connection to store:7");

    directory.edit("compose.yaml", "mkdir", "mkdir -p");
    std::fs::remove_dir_all(directory.path("regressions")).unwrap();
    let output = passing_output(&directory);
    assert_contains(&output, "store:7 accepts connections");
    assert_contains(&output, "leaves out store:9229, on which nothing listens");
}

#[test]
fn hostile_pages_and_a_cyclic_document_raise_no_false_alarm() {
    let Some(directory) = with_server("hostile documented", "") else { return };
    let output = run(&directory, "run test.toml --seeds 1").exits_with(2);
    assert_contains(&output.stderr, "nothing has failed, but there is no verdict");
    assert_contains(&output.stderr, "GET /broken, as without any fault it has 500 always broken");
    assert_eq!(output.stderr.matches("leaves out").count(), 1, "{output:?}");

    let output = output.stdout + &directory.read("regressions/test/sweep.html");
    for part in [
        "/away (302), /private (302), /login",
        "POST /notes, which GET /notes/{id} must return until DELETE /notes/{id}",
        "GET /stream, as without any fault the reply does not end in time",
        "GET /huge, as without any fault the reply is longer than 4 MiB",
        "as the load sends no update",
        "POST /trees, as it has 422 no tree is right",
    ] {
        assert_contains(&output, part);
    }
}

#[test]
fn stack_with_no_host_to_spare_runs_without_the_default_load() {
    let text =
        "services: {web: {<<: *small, scale: 100, ports: ['80'], command: [busybox, httpd, -f]}}";
    let Some(directory) = with_compose(text) else { return };
    run(&directory, "doctor compose.yaml").assert_error("nothing to check");
}

#[test]
fn login_wall_counts_as_served() {
    let Some(directory) = with_server("walled guarded", "") else { return };
    assert_contains(&passing_output(&directory), "web:80 GET / (401)");
}

#[test]
fn document_gives_a_login_and_a_pair_that_finds_a_lost_write_and_init_writes_them_down() {
    let Some(directory) = with_server("documented guarded volatile", "") else { return };
    assert_fails(&directory, "lost write", "→ 201, with the id");

    let output = run(&directory, "init --from compose.yaml").exits_with(0).stdout;
    assert_contains(&output, "logs in with POST /session");
    assert_contains(&directory.read("orrery.toml"), r#"id = "/note/id" read = "/notes/{id}""#);

    // The session ends with each restart, and the pair has no bug without that trait.
    directory.edit("compose.yaml", " volatile", "");
    directory.edit("orrery.toml", "\n# Without docker", "workload.requests = 12\n# Without docker");
    run(&directory, "run orrery.toml --seeds 1").assert_passes_with("POST /notes, which GET");
}

#[test]
#[ignore = "searches a further web service; run by `cargo verify --long`"]
fn delete_must_last_with_a_cookie_and_an_id_from_the_location() {
    let keys = endpoint(&format!("login = [{{ path = '/session', body = 'password' }}]{NOTES}"));
    let Some(directory) = with_server("guarded cookies located forgetful", &keys) else { return };
    directory.edit("test.toml", "requests = 12", "requests = 40");
    assert_fails(&directory, "lost delete", "still finds its item");
}

#[test]
#[ignore = "searches a further web service; run by `cargo verify --long`"]
fn list_gets_no_more_items_than_its_first_page_shows() {
    let keys = endpoint(&NOTES.replace(r#"read = "/notes/{id}""#, r#"read = "/notes""#));
    let Some(directory) = with_server("paged", &keys.replace("delete", "# delete")) else { return };
    assert_contains(&passing_output(&directory), "GET /notes must return, for up to 8 items");

    directory.edit("compose.yaml", "paged", "paged volatile");
    assert_fails(&directory, "lost write", "does not find its item (GET web:80/notes →");
}

#[test]
#[ignore = "searches a further web service; run by `cargo verify --long`"]
fn service_that_keeps_its_latest_items_and_refuses_a_stale_token_with_400_passes() {
    let keys = endpoint(&format!("login = [{{ path = '/session', body = 'password' }}]{NOTES}"));
    let Some(directory) = with_server("bounded guarded careless", &keys) else { return };
    directory.edit("test.toml", "requests = 12, liveness = '2s'", "requests = 24, liveness = '4s'");
    assert_contains(&passing_output(&directory), "for up to 6 items");
}

#[test]
#[ignore = "searches a further web service; run by `cargo verify --long`"]
fn form_must_work_again_and_its_redirection_is_no_acknowledgment() {
    let Some(directory) = with_server("form", "[[role]]\nname = 'web'\ninitialize = false") else {
        return;
    };
    assert_contains(&passing_output(&directory), "POST /sign, which GET / must return");

    directory.edit("compose.yaml", "form", "form locked");
    assert_fails(&directory, "liveness", "no node served POST web:80/sign");

    std::fs::remove_dir_all(directory.path("regressions")).unwrap();
    directory.edit("compose.yaml", "form locked", "form mute");
    assert_fails(&directory, "liveness", "303, but no read has confirmed it");
}

#[test]
fn create_that_is_refused_for_good_fails_whatever_its_status() {
    let Some(directory) = with_server("refusing", &endpoint(NOTES)) else { return };
    assert_fails(&directory, "liveness", "400 the lock is stale");
}

#[test]
fn resource_that_meets_a_limit_on_the_rate_gives_no_pass() {
    let keys = endpoint("openapi = '/openapi.json'");
    let Some(directory) = with_server("documented throttled", &keys) else { return };
    let error = run(&directory, "doctor test.toml").exits_with(2).stderr;
    assert_contains(&error, "leaves out web:80: POST /notes");
    assert_contains(&error, "has replied with 429");
}

#[test]
fn concurrent_creates_below_one_parent_show_a_lost_update() {
    let resource = "[[endpoint.resource]]
        parent = { path = '/shelves' }
        create = { path = '/shelves/{parent}', body = '{value}' }
        read = '/shelves/{parent}'
    ";
    let Some(directory) = with_server("plain", &endpoint(resource)) else { return };
    directory.edit("test.toml", "requests = 12", "requests = 30, duration = '300ms'");
    directory.edit("test.toml", "budget =", "faults.crashes = false\nbudget =");
    assert_fails(&directory, "lost write", "does not find its item (GET web:80/shelves/{parent}");
}

#[test]
fn read_that_succeeds_for_any_id_is_refused() {
    let Some(directory) = with_server("agreeable", &endpoint(NOTES)) else { return };
    run(&directory, "run test.toml").assert_error("does not return the item, and has 200 a page");
}

#[test]
fn mistakes_in_an_endpoint_name_their_cause() {
    let Some(directory) = with_server("guarded", "") else { return };
    let cases = [
        ("pages = ['status']".into(), "the path must start with `/`"),
        ("headers = { Key = '{token}' }".into(), "{token} needs a `login`"),
        (
            NOTES.replace(
                "{ path = \"/notes\", body = '{\"text\": \"note {value}\"}' }",
                "'/notes'",
            ),
            "expected a request, such as",
        ),
        ("page = ['/']".into(), "did you mean `pages`?"),
        ("[[endpoint]]\nrole = 'wbe'\nport = 80".into(), "unknown role `wbe`"),
        ("[[endpoint]]\nrole = 'web'\nport = 80".into(), "an earlier [[endpoint]] has"),
        (NOTES.replace("{value}", "{valeu}"), "unknown placeholder `valeu`"),
        (NOTES.replace(r#"delete = "/notes/{id}""#, r#"delete = "/notes""#), "`delete` needs {id}"),
        ("[client.resp]\nport = 1\nrequests = {}".into(), "the endpoints are the workload"),
        ("pages = ['/missing']".into(), "GET /missing fails without any fault: 404 no such page"),
        ("openapi = '/status'".into(), "it is no OpenAPI document"),
        (NOTES.into(), "POST /notes does not work without any fault: it has 401 log in"),
    ];
    for (keys, cause) in cases {
        let keys: String = keys;
        directory.write("test.toml", format!("{BRIEF}{}", endpoint(&keys)));
        run(&directory, "run test.toml").assert_error(cause);
    }
}

#[test]
fn override_file_applies_unless_a_list_leaves_it_out() {
    let Some(directory) = with_server("plain", "") else { return };
    directory.write("compose.override.yaml", "services: {web: {environment: {TRAITS: walled}}}");
    assert_contains(&passing_output(&directory), "GET / (401)");

    directory.edit("test.toml", "'compose.yaml'", "['compose.yaml']");
    let output = passing_output(&directory);
    assert_contains(&output, "GET /, /status");
    assert_contains(&output, "compose.override.yaml, which the list in `compose` leaves out");
}
