//! The requests that documents of each version suggest, and documents that are made to exhaust a reader.

use serde_json::{Value, json};

use super::{Document, Forms, Suggestions};

fn suggestions(document: &Value) -> Suggestions {
    let document = Document::parse(document.to_string().as_bytes()).expect("it is a document");
    Suggestions::new(&document, &document.base_path())
}

fn post(schema: Value) -> Value {
    json!({"post": {"requestBody": {"content": {"application/json": {"schema": schema}}}}})
}

/// Returns the bodies of the requests for a schema, which may refer to others.
fn bodies(schema: Value, schemas: Value) -> Vec<String> {
    let document = json!({"openapi": "3.1.0", "paths": {"/a": post(schema)}, "components": {"schemas": schemas}});
    let candidates = suggestions(&document).candidates;
    candidates.into_iter().flat_map(|found| found.creates).map(|create| create.body).collect()
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

#[test]
fn post_is_paired_with_the_get_of_its_item_and_then_with_its_list() {
    let id =
        json!([{"name": "note_id", "in": "path", "required": true, "schema": {"type": "integer"}}]);
    let query =
        json!([{"name": "q", "in": "query", "required": true, "schema": {"type": "string"}}]);
    let mut notes = post(json!({"type": "object", "properties": {"text": {"type": "string"}}}));
    notes["get"] = json!({});

    let found = suggestions(&json!({
        "openapi": "3.0.3",
        "servers": [{"url": "http://localhost:8000/api/"}],
        "paths": {
            "/notes/": notes,
            "/notes/{note_id}": {"parameters": id, "get": {}, "put": {}, "delete": {}},
            "/search": {"get": {"parameters": query}},
            "/reset": {"get": {}, "post": {}},
        },
    }));

    assert_eq!(found.pages, ["/api/notes/", "/api/search?q=item7100000"]);
    assert_eq!(found.untried_pages, ["/api/reset"]);
    assert_eq!(found.untried, ["POST /reset"]);
    let [notes] = &found.candidates[..] else { panic!("{found:?}") };
    assert_eq!(notes.creates[0].to_string(), "POST /api/notes/");
    let delete = Some("/api/notes/{id}".to_owned());
    assert_eq!(
        notes.reads,
        [("/api/notes/{id}".into(), delete.clone()), ("/api/notes/".into(), delete)]
    );
}

#[test]
fn post_below_an_item_has_that_as_its_parent() {
    let song = post(json!({"properties": {"title": {"type": "string"}}}));
    let paths = json!({
        "/lists/{list}": {"get": {}},
        "/lists/{list}/songs": song,
        "/lists/{list}/songs/{song}": {"get": {}, "delete": {}},
    });

    let found = suggestions(&json!({"openapi": "3.0.0", "paths": paths}));
    let [songs] = &found.candidates[..] else { panic!("{found:?}") };
    assert_eq!(songs.creates[0].path, "/lists/{parent}/songs");
    assert_eq!(songs.parent.as_deref(), Some("/lists/{id}"));
    let reads = Vec::from_iter(songs.reads.iter().map(|(read, _)| read.as_str()));
    assert_eq!(reads, ["/lists/{parent}/songs/{id}", "/lists/{parent}"]);
}

#[test]
fn form_with_a_post_is_filled_in_unless_it_needs_a_session() {
    let page = r#"<p>a < b & c<FORM METHOD=POST action="add"><label>Who & what<br><input name=who type=email required></label>
        <input type="number" name="age" min="18"><textarea name='text' maxlength=7></textarea><input type=checkbox name=spam>
        <select name="mood"><option value="">?<option value="very good"><option value=bad></select><button>Go</button></form>
        <form action="/search"><input name=q></form> <form method=post action="/like/1"><button>+</button></form>
        <form method=post action="/login"><input name=a><input type=password name=b></form>
        <form method=post action="/guarded"><input name=a><input type=hidden name=_csrf value=1></form>"#;
    let mut forms = Forms::default();
    forms.add(page.as_bytes(), "/book/", 80);

    let found = forms.suggestions(&forms.document().unwrap());
    let [form] = &found.candidates[..] else { panic!("{found:?}") };
    assert_eq!(form.creates[0].path, "/book/add");
    assert_eq!(
        form.creates[0].body,
        "age=18&mood=very%20good&text={value}&who=user{value}%40example%2Ecom"
    );
    assert_eq!(form.reads[0].0, "/book/");
}

#[test]
fn body_keeps_to_the_schema_and_has_the_value() {
    let properties = json!({
        "id": {"type": "integer", "readOnly": true},
        "count": {"type": "integer", "exclusiveMinimum": 4},
        "code": {"type": "string", "maxLength": 8},
        "kind": {"const": "a{b}"},
        "mail": {"anyOf": [{"type": "null"}, {"type": "string", "format": "email"}]},
        "note": {"type": ["string", "null"], "minLength": 14},
    });
    let required = ["id", "count", "code", "kind", "mail"];
    let item = json!({"type": "object", "properties": properties, "required": required});

    let least = r#"{"code":"{value}","count":5,"kind":"a{{b}","mail":"user{value}@example.com"}"#;
    let all = least.replace("com\"}", r#"com","note":"item{value}xxx"}"#);
    assert_eq!(bodies(json!({"allOf": [reference("Item")]}), json!({"Item": item})), [least, &all]);
}

#[test]
fn body_without_any_text_has_the_value_in_a_number() {
    let number = json!({"type": "integer"});
    let payment = json!({"properties": {"account_id": number, "sum": number}, "required": ["account_id", "sum"]});
    assert_eq!(
        bodies(payment, json!({})),
        [r#"{"account_id":1,"sum":{value}}"#, r#"{"account_id":1,"sum":1}"#]
    );
}

#[test]
fn swagger_2_and_yaml_and_the_script_of_a_viewer_are_read() {
    let yaml = "swagger: '2.0'\r\nbasePath: /v1\r\npaths:\r\n  /a:\r\n    post:\r\n      responses: {200: {}}\r\n      \
        parameters: [{in: body, name: a, schema: {properties: {id: {type: integer}}, required: [id]}}]\r\n";
    let document = Document::parse(format!("\u{feff}{yaml}").as_bytes()).unwrap();
    let create = &Suggestions::new(&document, &document.base_path()).candidates[0].creates[0];
    assert_eq!([&create.path, &create.body], ["/v1/a", r#"{"id":{value}}"#]);

    let script = r#"var options = {"swaggerDoc": {"openapi": "3.0.0", "paths": {"/a": {"get": {}}}}, "b": 1};"#;
    assert_eq!(Suggestions::new(&Document::parse(script.as_bytes()).unwrap(), "").pages, ["/a"]);
    assert!(Document::parse(br#"{"paths": {}}"#).is_none());
}

#[test]
fn requests_with_a_password_are_a_login_and_no_resource() {
    let fields = |name: &str| json!({"properties": {name: {"type": "string"}, "password": {"type": "string"}}, "required": [name, "password"]});
    let form = json!({"application/x-www-form-urlencoded": {"schema": fields("username")}});
    let paths = json!({"/token": {"post": {"requestBody": {"content": form}}}, "/users": post(fields("email"))});

    let found = suggestions(&json!({"openapi": "3.1.0", "paths": paths}));
    assert!(found.candidates.is_empty());
    let steps = Vec::from_iter(found.logins[1].iter().map(|step| step.body.as_str()));
    assert_eq!(
        steps,
        [
            r#"{"email":"user{value}@example.com","password":"Secret-{value}!"}"#,
            "password=Secret%2D{value}%21&username=user{value}%40example%2Ecom"
        ]
    );
}

#[test]
fn cyclic_and_multiplying_schemas_give_small_bodies() {
    let names = Vec::from_iter(('a'..='z').map(String::from));
    let properties: serde_json::Map<_, _> =
        names.iter().map(|name| (name.clone(), reference("Tree"))).collect();
    let schemas = json!({
        "Tree": {"type": "object", "properties": properties, "required": names},
        "Nest": {"type": "array", "minItems": 1_000_000_000, "items": reference("Nest")},
        "Long": {"type": "string", "minLength": 1_000_000_000},
        "Loop": reference("Loop"),
        "Both": {"allOf": [reference("Both"), reference("Both")]},
    });

    for name in ["Tree", "Nest", "Long"] {
        let lengths =
            Vec::from_iter(bodies(reference(name), schemas.clone()).iter().map(String::len));
        assert!(!lengths.is_empty(), "{name}");
        assert!(lengths.iter().all(|length| *length < 8_192), "{name}: {lengths:?}");
    }
    for name in ["Loop", "Both", "Missing"] {
        assert_eq!(bodies(reference(name), schemas.clone()), [""; 0], "{name}");
    }
}

#[test]
fn yaml_with_multiplying_aliases_or_deep_brackets_is_no_document() {
    let mut aliases = "openapi: 3.0.0\npaths: {}\na0: &a0 [x, x]\n".to_owned();
    for level in 1..40 {
        aliases += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
    }
    assert!(Document::parse(aliases.as_bytes()).is_none());
    assert!(
        Document::parse(format!("openapi: 3.0.0\npaths: {}", "[".repeat(400_000)).as_bytes())
            .is_none()
    );
}

#[test]
fn references_and_schemas_are_read_in_every_valid_form() {
    let note = json!({"required": ["any"], "properties": {"any": true, "never": false}});
    let schemas = json!({"Note-In": note});
    assert_eq!(bodies(reference("Note%2DIn"), schemas), [r#"{"any":"item{value}"}"#]);

    let found = suggestions(&json!({
        "openapi": "3.1.0",
        "servers": [{"url": "/{version}", "variables": {"version": {"default": "v2"}}}],
        "paths": {"/a": {"$ref": "#/components/pathItems/a"}},
        "components": {"pathItems": {"a": post(json!(true))}},
    }));
    assert_eq!(found.candidates[0].creates[0].to_string(), "POST /v2/a");
}

#[test]
fn request_has_its_media_type_and_its_required_headers() {
    let header = |name| json!({"name": name, "in": "header", "required": true, "schema": {"type": "string"}});
    let schema = json!({"properties": {"text": {"type": "string"}}});

    for (declared, sent, body) in [
        ("application/ld+json", "application/ld+json", r#"{"text":"item{value}"}"#),
        ("application/*+json", "application/json", r#"{"text":"item{value}"}"#),
        (
            "multipart/form-data",
            "multipart/form-data; boundary=",
            "\"text\"\r\n\r\nitem{value}\r\n",
        ),
    ] {
        let post = json!({
            "parameters": [header("Idempotency-Key")],
            "requestBody": {"content": {declared: {"schema": schema}}},
        });
        let item = json!({"parameters": [header("X-Tenant")], "get": {}, "post": post});
        let found = suggestions(&json!({"openapi": "3.1.0", "paths": {"/a": item}}));

        let create = &found.candidates[0].creates[0];
        assert!(create.headers["Content-Type"].starts_with(sent), "{create:?}");
        assert!(create.body.contains(body), "{create:?}");
        assert_eq!(create.headers["Idempotency-Key"], "item{value}");
        assert!(!create.headers.contains_key("X-Tenant"), "{create:?}");
        assert_eq!(found.headers["x-tenant"], "item7100000");
    }
}
