//! Tests of bodies and responses in YAML.

use crate::common::{Answer, Api, brief};
use simulator::block_on;

const MAPS: &str = "/api/v1/namespaces/a/configmaps";

const CONTENT_TYPE_YAML: (&str, &str) = ("content-type", "application/yaml");
const ACCEPT_YAML: (&str, &str) = ("accept", "application/yaml");

async fn create(api: &Api, query: &str, body: &str) -> Answer {
    api.send("POST", &format!("{MAPS}{query}"), &[CONTENT_TYPE_YAML], body.as_bytes()).await
}

#[test]
fn an_object_is_created_and_replaced_from_yaml() {
    block_on(async {
        let api = Api::new().await;
        let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: m\ndata:\n  a: |\n    one\n    two\n";
        let made = create(&api, "", manifest).await;
        assert_eq!((made.code, &made.body["data"]["a"]), (201, &"one\ntwo\n".into()));
        let replaced = api
            .send(
                "PUT",
                &format!("{MAPS}/m"),
                &[CONTENT_TYPE_YAML, ACCEPT_YAML],
                b"metadata: {name: m}\ndata: {a: \"1\", b: '2'}\n",
            )
            .await;
        assert_eq!(replaced.code, 200);
        assert_eq!(replaced.headers["content-type"], "application/yaml");
        assert!(replaced.text.starts_with("apiVersion: v1\ndata:\n  a: \"1\"\n  b: \"2\"\nkind: ConfigMap\n"));
        let deleted =
            api.send("DELETE", &format!("{MAPS}/m"), &[CONTENT_TYPE_YAML], b"propagationPolicy: Background\n").await;
        assert_eq!(deleted.code, 200);
    });
}

#[test]
fn duplicate_keys_are_warned_of_or_refused() {
    block_on(async {
        let api = Api::new().await;
        let twice = "metadata:\n  name: m\ndata:\n  a: v\n  a: w\nextra: 1\n";
        let refused = create(&api, "?fieldValidation=Strict", twice).await;
        assert_eq!(
            brief(&refused),
            "400 BadRequest: ConfigMap in version \"v1\" cannot be handled as a ConfigMap: strict decoding error: \
             yaml: unmarshal errors:\n  line 5: key \"a\" already set in map, unknown field \"extra\""
        );
        let warned = create(&api, "", twice).await;
        assert_eq!((warned.code, &warned.body["data"]["a"]), (201, &"w".into()));
        assert_eq!(
            warned.headers["warning"],
            "299 - \"yaml: unmarshal errors:   line 5: key \\\"a\\\" already set in map\""
        );
    });
}

#[test]
fn invalid_yaml_and_yaml_patches_are_refused() {
    block_on(async {
        let api = Api::new().await;
        let broken = create(&api, "", "metadata: {name: m\n").await;
        assert_eq!(broken.code, 400);
        assert!(brief(&broken).contains("error converting YAML to JSON: yaml: line 1: "), "{}", brief(&broken));
        assert_eq!(create(&api, "", "- a\n").await.code, 400);
        assert_eq!(create(&api, "", "").await.code, 400);
        let wrong = create(&api, "", "metadata: {name: m}\ndata: {a: 1}\n").await;
        assert!(
            brief(&wrong).starts_with("400 BadRequest: ConfigMap in version \"v1\" cannot be handled"),
            "{wrong:?}"
        );
        let patch = api.send("PATCH", &format!("{MAPS}/m"), &[("content-type", "application/yaml")], b"data: {}").await;
        assert_eq!(patch.code, 415);
    });
}

#[test]
fn lists_tables_and_failures_support_yaml_and_watches_do_not() {
    block_on(async {
        let api = Api::new().await;
        create(&api, "", "metadata: {name: m}").await;
        let list = api.send("GET", MAPS, &[ACCEPT_YAML], b"").await;
        assert!(
            list.text.starts_with("apiVersion: v1\nitems:\n- metadata:\n    creationTimestamp: \""),
            "{}",
            list.text
        );
        let table = "application/yaml;as=Table;v=v1;g=meta.k8s.io";
        let table = api.send("GET", MAPS, &[("accept", table)], b"").await;
        assert!(
            table.text.contains("\nkind: Table\n") && table.text.contains("- cells:\n  - m\n  - 0\n"),
            "{}",
            table.text
        );
        let missing = api.send("GET", &format!("{MAPS}/x"), &[ACCEPT_YAML], b"").await;
        assert_eq!(missing.code, 404);
        assert!(missing.text.contains("\nmessage: configmaps \"x\" not found\n"), "{}", missing.text);
        let watch = api.send("GET", &format!("{MAPS}?watch=1"), &[ACCEPT_YAML], b"").await;
        assert_eq!(watch.code, 406);
        // As in Kubernetes, a named type comes before a wildcard.
        let any = api.send("GET", MAPS, &[("accept", "*/*, application/yaml")], b"").await;
        assert_eq!(any.headers["content-type"], "application/yaml");
    });
}
