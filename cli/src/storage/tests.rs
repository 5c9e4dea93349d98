//! The expected output is that of Kafka 4.4.0, without its line `Bootstrap metadata: ...`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use proptest::prelude::*;
use thalweg_config::initial_users;

use super::*;

const ID: &str = "4L6g3nShT-eMCtK--X86sw";
const DIRECTORY_ID: &str = "JEXY6aqzQY-32P5TStzaFg";
const KRAFT: &str = "process.roles=broker,controller\nnode.id=1\n";
const STATIC: &str =
    "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n";

const BROKER: &str = "process.roles=broker\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                      controller.quorum.bootstrap.servers=localhost:9090\n";

struct Node(tempfile::TempDir);

impl Node {
    fn new() -> Node {
        Node(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The output, followed by the error if there is one. `~` stands for the directory that holds `dirs`.
    fn run(&self, settings: &str, dirs: &str, line: &str) -> String {
        let root = self.0.path().display().to_string();
        fs::write(self.path("config"), format!("{settings}log.dirs={}\n", dirs.replace('~', &root))).unwrap();
        let words: Vec<String> = format!("{line} -c {root}/config").split(' ').map(str::to_owned).collect();
        let mut out = Vec::new();
        let failure =
            crate::tool::start(&TOOL, &words, &mut out).err().map(|failure| format!("! {}", failure.text()));
        (String::from_utf8(out).unwrap() + &failure.unwrap_or_default()).replace(&root, "~")
    }
}

#[test]
fn a_random_uuid_has_22_characters_and_no_leading_dash() {
    let mut out = Vec::new();
    (0..500).for_each(|_| crate::tool::start(&TOOL, &["random-uuid".to_owned()], &mut out).unwrap());
    let ids: std::collections::BTreeSet<&str> = str::from_utf8(&out).unwrap().lines().collect();
    assert_eq!(ids.len(), 500);
    assert!(ids.iter().all(|id| topic_id::parse(id).is_ok() && !id.starts_with('-')));
}

#[test]
fn format_and_info_have_kafkas_output() {
    let (node, all) = (Node::new(), "~/z,~/a,~/new/y");
    let format = format!("format -t {ID} -I 1@localhost:9093:{DIRECTORY_ID}");
    assert_eq!(node.run(KRAFT, "~/a", "info"), "Found problem:\n  ~/a does not exist\n\n! exit code 1");
    assert_eq!(
        node.run(KRAFT, "~/a", &format),
        "Formatting dynamic metadata voter directory ~/a with metadata.version 4.4-IV2.\n"
    );
    let metadata =
        format!("Found metadata: {{cluster.id={ID}, directory.id={DIRECTORY_ID}, node.id=1, version=1}}\n\n");
    assert_eq!(node.run(KRAFT, "~/a", "info"), format!("Found log directory:\n  ~/a\n\n{metadata}"));
    assert_eq!(
        node.run(KRAFT, all, &format),
        "! Log directory ~/a is already formatted. Use --ignore-formatted to ignore this directory and format the others."
    );
    assert_eq!(
        node.run(STATIC, all, &format!("format --cluster-id={ID} -g -r 3.7")),
        "Formatting data directory ~/new/y with metadata.version 3.7-IV4.\nFormatting metadata directory ~/z with metadata.version 3.7-IV4.\n"
    );
    assert_eq!(
        node.run(KRAFT, all, "info"),
        format!("Found log directories:\n  ~/a\n  ~/new/y\n  ~/z\n\n{metadata}")
    );
    assert_eq!(
        node.run(KRAFT, all, &format!("{format} -g")),
        "All of the log directories are already formatted.\n"
    );
}

#[test]
fn a_file_without_roles_gets_what_the_broker_would_write() {
    let node = Node::new();
    node.run("broker.id=0\n", "~/a", "format --standalone -t mine");
    assert!(node.run("broker.id=0\n", "~/a", "info").contains("{broker.id=0, cluster.id=mine, version=0}"));
}

#[test]
fn another_brokers_or_a_damaged_directory_is_left_untouched() {
    for (stored, refusal) in [
        (
            "version=1\nnode.id=1\ncluster.id=other\n",
            "! Invalid cluster.id in: ~/b/meta.properties. Expected mine, but read other",
        ),
        (
            "version=1\nnode.id=2\ncluster.id=mine\n",
            "! Stored node id 2 doesn't match previous node id 1 in ~/b/meta.properties.",
        ),
        ("version=9\n", "! Error loading ~/b/meta.properties: "),
    ] {
        let node = Node::new();
        fs::create_dir(node.path("b")).unwrap();
        fs::write(node.path("b/meta.properties"), stored).unwrap();
        let output_text = node.run(KRAFT, "~/a,~/b", "format -s -g -t mine");
        assert!(output_text.starts_with(refusal), "{output_text}");
        assert!(directory::write_new(&node.path("b"), "meta.properties", b"new", 0o666).is_err());
        assert_eq!(fs::read_to_string(node.path("b/meta.properties")).unwrap(), stored);
        assert!(!node.path("a").exists() && fs::read_dir(node.path("b")).unwrap().count() == 1);
    }
}

#[test]
fn info_names_every_problem() {
    let node = Node::new();
    node.run(KRAFT, "~/a", "format -s -t one");
    node.run(KRAFT, "~/b", "format -s -t other");
    fs::create_dir(node.path("c")).unwrap();
    let output_text = node.run(KRAFT, "~/a,~/b,~/c,~/config", "info");
    let problems = "Found problems:\n  Mismatched cluster IDs between storage directories.\n  ~/c is not formatted.\n  ~/config is not a directory";
    assert!(output_text.ends_with(&format!("{problems}\n\n! exit code 1")), "{output_text}");
}

#[test]
fn unsupported_arguments_are_rejected_before_anything_is_written() {
    let two = format!("-I 1@a:1:{DIRECTORY_ID},2@b:1:{DIRECTORY_ID}");
    for (settings, options, refusal) in [
        (KRAFT, "-g", "you must specify one of the following: --standalone"),
        (STATIC, "-s", "You cannot specify controller.quorum.voters"),
        (KRAFT, "-s -N", "not allowed with argument --standalone"),
        (KRAFT, &two, "must name only this node"),
        (KRAFT, "-s -r 3.2", "Unknown metadata.version '3.2'"),
        (KRAFT, "-s -f kraft.version=1", "--feature is not supported"),
        (KRAFT, "-s --cluster-id=", "A cluster id is one line"),
        ("process.roles=controller\nnode.id=1\n", "-s", "kafka-controller-start.sh formats and runs"),
        (BROKER, "-s", "You can only use --standalone on a controller."),
        (BROKER, "-I 2@a:1", "list of ID@HOST:PORT:DIRECTORY_ID"),
        (BROKER, "-f group.version", "Can't parse feature=level string"),
        (
            BROKER,
            "-f groups.version=1",
            "Unsupported feature: groups.version. Supported features are: eligible",
        ),
        (BROKER, "-f group.version=2", "No feature:group.version with feature level 2"),
        (BROKER, "-r 4.0 -f metadata.version=21", "Use --release-version instead"),
        ("broker.id=1\nzookeeper.connect=zoo:2181\n", "-g", "from ZooKeeper"),
        ("", "-s", "must set node.id"),
        (KRAFT, "-s -S PLAIN=[name=a,password=hunter2]", "mechanism must be"),
        (KRAFT, "-s -S SCRAM-SHA-256=[password=hunter2]", "You must supply 'name'"),
        (KRAFT, "-s -S SCRAM-SHA-256=[name=a,password=]", "must not be empty"),
        (KRAFT, "-s -S SCRAM-SHA-256=[name=a,password=a,hunter2=b]", "cannot contain a comma"),
        (KRAFT, "-s -S SCRAM-SHA-256=[name=a,saltedpassword=YCE=]", "You must supply 'salt'"),
        (KRAFT, "-s -S SCRAM-SHA-256=[name=a,password=hunter2,iterations=1]", "from 4096 to 16384"),
    ] {
        let node = Node::new();
        let output_text = node.run(settings, "~/a", &format!("format -t {ID} {options}"));
        assert!(
            output_text.contains(refusal) && !output_text.contains("hunter2") && !node.path("a").exists(),
            "{options}: {output_text}"
        );
    }
}

#[test]
fn every_scram_user_is_stored_privately_and_without_its_password() {
    let node = Node::new();
    let salted = "A".repeat(86);
    let users = format!(
        r#"-S SCRAM-SHA-256=[name=a,password=hunter2] --add-scram=SCRAM-SHA-512=[name=b,iterations=8192,salt="N3E=",saltedpassword="{salted}=="]"#
    );
    node.run(KRAFT, "~/a", &format!("format -s -t {ID} {users}"));
    let path = node.path("a").join(initial_users::FILE_NAME);
    let file = fs::read_to_string(&path).unwrap();
    assert!(!file.contains("hunter2") && path.metadata().unwrap().permissions().mode() & 0o077 == 0);
    let stored = initial_users::decode(file.as_bytes()).unwrap();
    let stored: Vec<_> = stored.iter().map(|user| (user.name.as_str(), user.credential.iterations)).collect();
    assert_eq!(stored, [("a", 4096), ("b", 8192)]);
}

#[test]
fn scram_users_are_read_from_a_file() {
    let node = Node::new();
    let users = "SCRAM-SHA-256=[name=a,password=two words]\r\n\nSCRAM-SHA-512=[name=b,password=c]\n";
    fs::write(node.path("users"), users).unwrap();
    node.run(KRAFT, "~/a", &format!("format -s -t {ID} --add-scram-file {}", node.path("users").display()));
    let stored =
        initial_users::decode(&fs::read(node.path("a").join(initial_users::FILE_NAME)).unwrap()).unwrap();
    assert_eq!(Vec::from_iter(stored.iter().map(|user| user.name.as_str())), ["a", "b"]);
}

#[test]
fn set_scram_leaves_credentials_only_for_a_formatted_standalone_broker() {
    let node = Node::new();
    fs::write(node.path("users"), "SCRAM-SHA-512=[name=admin,password=new]").unwrap();
    let line = format!("set-scram --add-scram-file {}", node.path("users").display());
    let set = |settings: &str| node.run(settings, "~/a,~/b", &line);
    assert!(set(KRAFT).starts_with("! Log directory ~/a is not formatted") && !node.path("a").exists());
    node.run(KRAFT, "~/a,~/b", "format -s -t mine");
    assert!(set(BROKER).starts_with("! set-scram is only for a standalone broker"));
    assert!(set("zookeeper.connect=localhost:2181\n").contains("kafka-configs.sh --zookeeper"));
    let running = thalweg_engine_core::dir_lock::DirLock::acquire(&node.path("a")).unwrap();
    assert!(set(KRAFT).starts_with("! A broker is using ~/a. Stop it first."));
    drop(running);
    // Only root can give the directory away.
    let _given = std::os::unix::fs::chown(node.path("a"), Some(4242), Some(4242));
    assert_eq!(set(KRAFT), "Wrote ~/a/thalweg.users. Start the broker to apply the credentials.\n");
    let owner = |path| std::os::unix::fs::MetadataExt::uid(&fs::metadata(node.path(path)).unwrap());
    assert_eq!(owner("a/thalweg.users"), owner("a"));
    let stored = initial_users::decode(&fs::read(node.path("a/thalweg.users")).unwrap()).unwrap();
    assert_eq!(Vec::from_iter(stored.iter().map(|user| user.name.as_str())), ["admin"]);
    assert!(set(KRAFT).starts_with("! ~/a/thalweg.users holds credentials"));
}

const ADD_USER: &str = "-S SCRAM-SHA-256=[name=a,password=hunter2]";

#[test]
fn a_new_directory_beside_a_formatted_one_gets_no_users() {
    for dirs in ["~/new,~/a", "~/a,~/new"] {
        let node = Node::new();
        node.run(KRAFT, "~/a", "format -s -t mine");
        let output_text = node.run(KRAFT, dirs, &format!("format -s -g -t mine {ADD_USER}"));
        assert!(
            output_text.starts_with("Skipping --add-scram") && node.path("new/meta.properties").exists(),
            "{output_text}"
        );
        assert!(["a", "new"].iter().all(|dir| !node.path(dir).join(initial_users::FILE_NAME).exists()));
    }
}

#[test]
fn the_users_of_an_interrupted_format_are_neither_kept_nor_replaced() {
    let node = Node::new();
    node.run(KRAFT, "~/b", &format!("format -s -t mine {ADD_USER}"));
    fs::remove_file(node.path("b/meta.properties")).unwrap();
    for options in [ADD_USER, "-g"] {
        let output_text = node.run(KRAFT, "~/b,~/a", &format!("format -s -t mine {options}"));
        assert!(
            output_text.starts_with("! ~/b/thalweg.users holds") && !node.path("a").exists(),
            "{output_text}"
        );
    }
}

#[test]
fn a_brokers_directories_get_meta_properties_and_nothing_else() {
    let node = Node::new();
    let settings = format!("{BROKER}metadata.log.dir={}\n", node.path("m").display());
    let line = format!(
        "format -t {ID} -I 9@a:1:{DIRECTORY_ID} -f metadata.version=21 -f share.version=0 {ADD_USER}"
    );
    assert_eq!(
        node.run(&settings, "~/a,~/b", &line),
        "Formatting data directory ~/a with metadata.version 3.9-IV0.\n\
         Formatting data directory ~/b with metadata.version 3.9-IV0.\n\
         Formatting dynamic metadata directory ~/m with metadata.version 3.9-IV0.\n"
    );
    let id_of = |dir| {
        assert_eq!(fs::read_dir(node.path(dir)).unwrap().count(), 1);
        directory::read(&node.path(dir)).unwrap().unwrap().directory_id.unwrap()
    };
    assert_eq!(std::collections::BTreeSet::from(["a", "b", "m"].map(id_of)).len(), 3);
    assert!(
        node.run(&settings, "~/a,~/b", "info").starts_with("Found log directories:\n  ~/a\n  ~/b\n  ~/m\n")
    );
}

#[test]
fn a_replaced_disk_of_a_broker_is_formatted_beside_the_others() {
    let node = Node::new();
    assert_eq!(
        node.run(BROKER, "~/a", &format!("format -t {ID}")),
        "Formatting metadata directory ~/a with metadata.version 4.4-IV2.\n"
    );
    assert_eq!(
        node.run(BROKER, "~/a,~/b", &format!("format -g -t {ID}")),
        "Formatting data directory ~/b with metadata.version 4.4-IV2.\n"
    );
}

#[test]
fn users_are_refused_for_a_broker_with_zookeeper() {
    let (node, settings) =
        (Node::new(), format!("{KRAFT}cluster.mode=zookeeper\nzookeeper.connect=localhost:2181\n"));
    let output_text = node.run(&settings, "~/a", &format!("format -s -t mine {ADD_USER}"));
    assert!(
        output_text.contains("kafka-configs.sh --zookeeper") && !node.path("a").exists(),
        "{output_text}"
    );
}

#[test]
fn a_salted_password_has_the_length_of_its_mechanisms_digest() {
    for (bits, letters, is_valid) in
        [(256, 43, true), (256, 86, false), (512, 86, true), (512, 43, false), (256, 0, false)]
    {
        let argument = format!("SCRAM-SHA-{bits}=[name=a,salt=N3E=,saltedpassword={}]", "A".repeat(letters));
        assert_eq!(scram::parse(&argument).is_ok(), is_valid, "{argument}");
    }
}

proptest! {
    #[test]
    fn arbitrary_scram_arguments_cause_no_panic(list in r#"\[?((name|salt|saltedpassword|iterations|é)=?["=Aé0-9]{0,5},?){0,4}\]?"#) {
        let _either = scram::parse(&format!("SCRAM-SHA-256={list}"));
    }
}
