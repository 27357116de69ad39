use super::*;
use expect_test::{Expect, expect};
use linux::processes::{Exit, Output, Processes, Program, Real};
use std::time::Duration;

fn args(servers: &[&str]) -> UserDataArgs {
    UserDataArgs { servers: servers.iter().map(|it| (*it).to_owned()).collect(), ..UserDataArgs::default() }
}

fn three() -> UserDataArgs {
    args(&["s1=10.0.0.11", "s2=10.0.0.12", "s3=10.0.0.13"])
}

fn token() -> JoinToken {
    format!("sw1.agent.{}.ff", "0a".repeat(32)).parse().unwrap()
}

/// Returns the content of each file that cloud-init would write.
fn files(text: &str) -> Vec<(String, String)> {
    let (value, doubled) = api::yaml::parse(text.as_bytes(), text.len()).unwrap();
    assert_eq!(doubled, None);
    let files = value["write_files"].as_array().unwrap();
    let field = |file: &serde_json::Value, name: &str| file[name].as_str().unwrap().to_owned();
    files.iter().map(|file| (field(file, "path"), field(file, "content"))).collect()
}

fn content(text: &str, name: &str) -> String {
    files(text).into_iter().find(|(path, _)| *path == format!("{DIR}/{name}")).unwrap().1
}

fn shell(arguments: &[&str], input: &str) -> Output {
    let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
    let shell = Program { name: "sh".to_owned(), arguments, ..Program::default() };
    let (processes, limit) = (Real::default(), Duration::from_secs(60));
    rt::task::block_on(processes.run(&shell, input.as_bytes(), limit)).unwrap()
}

#[test]
fn the_file_is_valid_and_fits() {
    let cluster = PreparedCluster::create(Timestamp::now()).unwrap();
    let all = UserDataArgs {
        archive: Some("https://example.com/a.tar.gz".to_owned()),
        sha256: Some("0A".repeat(32)),
        ..args(&[
            "s1=10.0.0.1",
            "s2=10.0.0.2",
            "s3=10.0.0.3",
            "s4=10.0.0.4",
            "s5=10.0.0.5",
            "s6=10.0.0.6",
            "s7=10.0.0.7",
        ])
    };
    let text = cloud_config(&plan(&all).unwrap(), &Access::New(Box::new(cluster.clone()))).unwrap();
    assert!(text.starts_with("#cloud-config\n"));
    assert!(text.len() < 14 << 10, "{} bytes leave too little of 16 KiB for the user's own parts", text.len());
    assert_eq!(content(&text, "first-boot.sh"), SCRIPT);
    assert_eq!(content(&text, "server.env"), format!("SEAWORTHY_SECRETS={cluster}\n"));
    for name in ["first-boot.sh", "settings"] {
        assert_eq!(shell(&["-n"], &content(&text, name)).exit, Exit::Code(0), "{name}");
    }
}

#[test]
fn machines_get_the_settings_of_their_roles() {
    let mut args = three();
    args.node_labels = vec!["disk=ssd".to_owned(), "example.com/rack=1".to_owned()];
    args.tls_names = vec!["cluster.example".to_owned()];
    args.containers.pod_network = Some("vxlan".to_owned());
    args.containers.registry_mirrors = vec!["docker.io=https://mirror.example".to_owned()];
    let plan = plan(&args).unwrap();
    check(
        &plan.server_settings,
        &expect![[r#"
        pod-cidr = "10.244.0.0/16"
        service-cidr = "10.96.0.0/16"
        server = ["s1=10.0.0.11:2380,10.0.0.11:6443", "s2=10.0.0.12:2380,10.0.0.12:6443", "s3=10.0.0.13:2380,10.0.0.13:6443"]
        tls-name = ["cluster.example"]
    "#]],
    );
    check(
        &plan.node_settings,
        &expect![[r#"
        pod-cidr = "10.244.0.0/16"
        service-cidr = "10.96.0.0/16"
        server = ["10.0.0.11:6443", "10.0.0.12:6443", "10.0.0.13:6443"]
        runtime = "containerd"
        pod-network = "vxlan"
        registry-mirror = ["docker.io=https://mirror.example"]
    "#]],
    );
    let text = cloud_config(&plan, &Access::Join(token())).unwrap();
    check(
        &content(&text, "node-labels"),
        &expect![[r#"
        disk=ssd
        example.com/rack=1
    "#]],
    );
    let parts: Vec<String> = files(&text).into_iter().map(|(path, _)| path).collect();
    // A joining machine gets no server secrets.
    check(
        &parts.join("\n"),
        &expect![[r#"
        /etc/seaworthy/first-boot/first-boot.sh
        /etc/seaworthy/first-boot/node.toml
        /etc/seaworthy/first-boot/node-labels
        /etc/seaworthy/first-boot/node.env
        /etc/seaworthy/first-boot/settings"#]],
    );
    check(
        &content(&text, "settings"),
        &expect![[r#"
        archive=''
        sha256=''
        servers=''
        servers_are_nodes='yes'
    "#]],
    );
}

fn check(text: &str, expected: &Expect) {
    expected.assert_eq(text);
}

#[test]
fn user_input_is_never_executed() {
    let typed = "https://example.com/it's a \"file\"?a=$HOME&b=`id`&c=$(id)\\";
    let mut args = three();
    args.archive = Some(typed.to_owned());
    args.sha256 = Some("0a".repeat(32));
    args.containers.registry_mirrors = vec!["*=https://\"\n[x]$(id)".to_owned()];
    let plan = plan(&args).unwrap();
    let text = cloud_config(&plan, &Access::Join(token())).unwrap();
    let script = content(&text, "settings") + "printf %s \"$archive\"\n";
    assert_eq!(String::from_utf8(shell(&[], &script).output).unwrap(), typed);
    let settings: toml::Table = content(&text, "node.toml").parse().unwrap();
    assert_eq!(settings["registry-mirror"].as_array().unwrap()[0].as_str(), Some("*=https://\"\n[x]$(id)"));
}

#[test]
fn invalid_flags_are_reported_in_one_sentence() {
    let wrong = |change: fn(&mut UserDataArgs)| {
        let mut args = three();
        change(&mut args);
        plan(&args).unwrap_err()
    };
    let all = [
        wrong(|args| args.servers = vec!["s1".to_owned()]),
        wrong(|args| args.servers = vec!["s1=host.example".to_owned()]),
        wrong(|args| args.servers = vec!["s 1=10.0.0.1".to_owned()]),
        wrong(|args| args.servers = vec!["s1=127.0.0.1".to_owned()]),
        wrong(|args| args.servers.push("s4=10.0.0.11".to_owned())),
        wrong(|args| args.archive = Some("seaworthy.tar.gz".to_owned())),
        wrong(|args| args.archive = Some("https://example.com/a\nb".to_owned())),
        wrong(|args| args.archive = Some("https://example.com/a".to_owned())),
        wrong(|args| args.sha256 = Some("0a".repeat(32))),
        wrong(|args| (args.archive, args.sha256) = (Some("/a".to_owned()), Some("abc".to_owned()))),
        wrong(|args| args.node_labels = vec!["a=\"$b\"".to_owned()]),
        wrong(|args| args.tls_names = vec!["a b".to_owned()]),
        wrong(|args| args.containers.runtime = Some("hollow".to_owned())),
        wrong(|args| args.containers.image_archives = vec!["a.tar".to_owned()]),
        wrong(|args| args.pod_cidr = Some(PodRange::default())),
    ];
    check(
        &all.join("\n"),
        &expect![[r#"
            server "s1" is not of the form NAME=IP, such as s1=10.0.0.11
            server "s1=host.example" is not of the form NAME=IP, such as s1=10.0.0.11
            server "s 1=10.0.0.1": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')
            server "s1=127.0.0.1": other machines cannot reach this address
            server s4=10.0.0.11 has the name or the address of another one
            archive "seaworthy.tar.gz" is neither a URL nor the absolute path of a file on the machines
            archive "https://example.com/a\nb" is neither a URL nor the absolute path of a file on the machines
            an archive from a URL needs its checksum: set --sha256 to what `sha256sum` prints for it
            --sha256 is the checksum of an archive; set --archive too
            "abc" is not a SHA-256 checksum, which has 64 hexadecimal digits
            node label "a=\"$b\"": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')
            --tls-name "a b" is neither a host name nor an IP address
            machines with hollow containers need no user data; choose another --runtime
            "a.tar" has to be the absolute path of a file or directory on the machines
            --pod-cidr 127.64.0.0/10 is for hollow pods; choose a range outside 127.0.0.0/8"#]],
    );
    let servers: JoinToken = token().to_string().replace("agent", "server").parse().unwrap();
    assert!(agent_token("t", &servers.to_string()).unwrap_err().contains("copy agent-token"));
}
