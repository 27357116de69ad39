//! Tests of the scripts in `facts`, which make the tables of types and resources. They need python3.

use expect_test::{Expect, expect};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a script of `facts`. Returns the table that it writes, or its message if it fails.
fn run(test: &str, script: &str, args: &[&str]) -> String {
    needs::programs(&["python3"]);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("facts").join(script);
    let table = test_dir(test).join("table.tsv");
    // The script would take the table of an earlier run for that of the previous release.
    drop(std::fs::remove_file(&table));
    let done =
        Command::new("python3").arg(script).args(args).arg("--output").arg(&table).output().expect("python3 runs");
    if done.status.success() {
        std::fs::read_to_string(table).expect("the table is written")
    } else {
        String::from_utf8_lossy(&done.stderr).into_owned()
    }
}

/// Creates and returns the directory of a test.
fn test_dir(test: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("facts").join(test);
    std::fs::create_dir_all(&dir).expect("a folder for the test");
    dir
}

/// Writes files into the directory of a test, and returns the directory.
fn files(test: &str, files: &[(&str, &str)]) -> String {
    let dir = test_dir(test);
    for (name, text) in files {
        let file = dir.join(name);
        std::fs::create_dir_all(file.parent().expect("it is in the folder")).expect("a folder for the file");
        std::fs::write(file, text).expect("the file is written");
    }
    dir.to_str().expect("the path is UTF-8").to_owned()
}

fn check(table: &str, expected: Expect) {
    expected.assert_eq(table);
}

#[test]
#[ignore = "needs python3"]
fn reads_types_from_go_modules() {
    let modules = files(
        "go",
        &[
            (
                "api/demo/v1/types.go",
                r#"package v1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// +enum
type Colour string

const (
	Red  Colour = "Red"
	Blue Colour = "Blue"
)

// +protobuf.nullable=true
type Names []string

// Boat is not a type of Kubernetes.
type Boat struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	// +patchMergeKey=name
	// +listType=map
	// +listMapKey=name
	Masts []Mast `json:"masts,omitempty" patchStrategy:"merge" patchMergeKey:"name" protobuf:"bytes,2,rep,name=masts"`
	Hull `json:",inline" protobuf:"bytes,3,opt,name=hull"`
	Crew map[string]Names `json:"crew" protobuf:"bytes,4,rep,name=crew"`
	Built *metav1.Time `json:"built,omitempty" protobuf:"bytes,5,opt,name=built"`
	// +featureGate=Wings
	Wings int32 `json:"wings,omitempty" protobuf:"varint,6,opt,name=wings"`
	hidden int
}

type Mast struct {
	Name string `json:"name" protobuf:"bytes,1,opt,name=name"`
}

// +structType=atomic
type Hull struct {
	// +default="Blue"
	Colour Colour `json:"colour,omitempty" protobuf:"bytes,1,opt,name=colour,casttype=Colour"`
	Planks int32 `json:"planks" protobuf:"varint,2,opt,name=planks"`
}
"#,
            ),
            ("api/demo/v1beta1/types.go", "package v1beta1\n\ntype Raft struct{}\n"),
            ("apiextensions-apiserver/pkg/apis/apiextensions/v1/types.go", "package v1\n"),
            (
                "apimachinery/pkg/apis/meta/v1/types.go",
                "package v1\n\ntype TypeMeta struct {\n}\n\ntype Time struct {\n\ttime.Time\n}\n",
            ),
            ("apimachinery/pkg/version/types.go", "package version\n"),
            ("kube-aggregator/pkg/apis/apiregistration/v1/types.go", "package v1\n"),
        ],
    );
    let table = run("go", "read_types.py", &[&modules, "1.37", "--gates-off", "Wings"]);
    let of_demo: Vec<_> = table.lines().filter_map(|row| row.strip_prefix("io.k8s.api.demo.")).collect();
    check(
        &of_demo.join("\n"),
        expect![[r#"
        v1.Boat	.	object	-	-	-	-	-	-	-	-	-	-	-	-
        v1.Boat	apiVersion	string	0	-	-	-	-	-	-	-	o	-	@	-
        v1.Boat	built	time	0	-	-	-	-	-	-	-	p	5	-	-
        v1.Boat	colour	string	0	-	-	-	-	-	"Blue"	Blue|Red	o	3.1	-	-
        v1.Boat	crew	map:list:string	1	-	-	-	-	-	-	-	a	4	!wrap	-
        v1.Boat	kind	string	0	-	-	-	-	-	-	-	o	-	@	-
        v1.Boat	masts	list:object:io.k8s.api.demo.v1.Mast	0	map	name	-	merge	name	-	-	o	2	-	-
        v1.Boat	planks	int32	1	-	-	-	-	-	0	-	a	3.2	-	-
        v1.Boat	wings	int32	0	-	-	-	-	-	-	-	o	6	-	off
        v1.Hull	.	object	-	-	-	atomic	-	-	-	-	-	-	-	-
        v1.Hull	colour	string	0	-	-	-	-	-	"Blue"	Blue|Red	o	1	-	-
        v1.Hull	planks	int32	1	-	-	-	-	-	0	-	a	2	-	-
        v1.Mast	.	object	-	-	-	-	-	-	-	-	-	-	-	-
        v1.Mast	name	string	1	-	-	-	-	-	""	-	a	1	-	-"#]],
    );
}

#[test]
#[ignore = "needs python3"]
fn reads_resources_from_discovery_documents() {
    let documents = files(
        "discovery",
        &[
            (
                "api__v1.json",
                r#"{"groupVersion": "v1", "resources": [
                {"name": "pods/log", "singularName": "", "namespaced": true, "kind": "Pod", "verbs": ["get"]},
                {"name": "pods", "singularName": "pod", "namespaced": true, "kind": "Pod", "verbs": ["list", "get"],
                 "shortNames": ["po"], "categories": ["all"]}]}"#,
            ),
            (
                "apis__apps__v1.json",
                r#"{"groupVersion": "apps/v1", "resources": [
                {"name": "deployments/scale", "singularName": "", "namespaced": true,
                 "group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": ["get"]}]}"#,
            ),
            ("apis__apps__v1beta1.json", "not read"),
        ],
    );
    check(
        &run("discovery", "read_resources.py", &[&documents]),
        expect![[r#"
        group	version	kind	plural	singular	shortNames	categories	namespaced	verbs	subresource	type
        -	v1	Pod	pods	pod	po	all	1	get,list	-	io.k8s.api.core.v1.Pod
        -	v1	Pod	pods	-	-	-	1	get	log	-
        apps	v1	Scale	deployments	-	-	-	1	get	scale	io.k8s.api.autoscaling.v1.Scale
    "#]],
    );
}

#[test]
#[ignore = "needs python3"]
fn error_names_the_source_of_discovery_documents() {
    let output = run("nothing", "read_resources.py", &["nowhere"]);
    check(
        &output,
        expect![[r#"
        read_resources.py: nowhere has no api__v1.json; --help says where the documents come from
    "#]],
    );
}
