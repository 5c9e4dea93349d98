use std::os::unix::ffi::OsStringExt;

use super::*;
use crate::resolve;

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn environment(variables: Pairs<'_>) -> Environment {
    Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into())))
}

fn lines(properties: &Properties) -> Vec<String> {
    properties.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn layered(file: Pairs<'_>, variables: Pairs<'_>, overrides: Pairs<'_>) -> Vec<String> {
    let (file, overrides) = (file.iter().copied().collect(), overrides.iter().copied().collect());
    lines(&environment(variables).apply(file, &overrides).unwrap().0)
}

fn applied(variables: Pairs<'_>) -> Vec<String> {
    layered(&[], variables, &[])
}

fn refusal(variables: Pairs<'_>) -> String {
    environment(variables).apply(Properties::default(), &Properties::default()).unwrap_err().to_string()
}

#[test]
fn underscores_stand_for_dots_underscores_and_dashes() {
    for prefix in ["KAFKA_", "KAFKA_CFG_"] {
        for (name, key) in [
            ("ABC_DEF", "abc.def"),
            ("ABC__DEF", "abc_def"),
            ("ABC___DEF", "abc-def"),
            ("ZOOKEEPER_CLIENTCNXNSOCKET", "zookeeper.clientCnxnSocket"),
        ] {
            assert_eq!(applied(&[(&format!("{prefix}{name}"), "a=b")]), [format!("{key}=a=b")]);
        }
    }
}

#[test]
fn variables_override_the_file_and_overrides_override_both() {
    let file = [("a", "file"), ("b", "file"), ("c", "file")];
    let variables = [("KAFKA_B", ""), ("KAFKA_C", "variable")];
    assert_eq!(layered(&file, &variables, &[("c", "override")]), ["a=file", "b=", "c=override"]);
}

#[test]
fn a_key_overrides_its_synonym_in_the_file() {
    let file = [("broker.id", "0")];
    let variables = [("KAFKA_NODE_ID", "1")];
    assert_eq!(layered(&file, &variables, &[]), ["node.id=1"]);
    assert_eq!(layered(&[], &variables, &[("broker.id", "2")]), ["broker.id=2"]);
    assert_eq!(applied(&[("KAFKA_NODE_ID", "1"), ("KAFKA_BROKER_ID", "2")]), ["broker.id=2", "node.id=1"]);
}

#[test]
fn a_log_dir_variable_that_the_files_log_dirs_would_override_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    let file = [("log.dirs", data.path().to_str().unwrap())];
    let apply = |variables: Pairs<'_>| {
        environment(variables).apply(file.into_iter().collect(), &Properties::default())
    };
    let other = ("KAFKA_LOG_DIR", "/other");
    let message = apply(&[other]).unwrap_err().to_string();
    assert!(message.starts_with("KAFKA_LOG_DIR: ") && message.contains("KAFKA_LOG_DIRS"), "{message}");
    assert!(
        apply(&[("KAFKA_LOG_DIR", file[0].1)]).is_ok() && apply(&[other, ("KAFKA_LOG_DIRS", "/b")]).is_ok()
    );
    std::fs::write(data.path().join("meta.properties"), "").unwrap();
    let (properties, origins) = apply(&[other]).unwrap();
    let (config, warnings) = resolve(properties, 1).unwrap();
    assert_eq!(config.log_dirs, [data.path()]);
    let warning = warnings.iter().find(|warning| warning.starts_with("log.dir: ")).unwrap();
    assert_eq!(origins.mentioned_in(warning).unwrap(), "KAFKA_LOG_DIR");
}

#[test]
fn variables_for_the_jvm_and_of_kubernetes_services_are_skipped() {
    let skipped = [
        ("PATH", "/bin"),
        ("KAFKA_VERSION", "4.0.0"),
        ("KAFKA_OPTS", "-Da=b"),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_JMX_PORT", "9101"),
        ("KAFKA_LOG4J_ROOT_LOGLEVEL", "WARN"),
        ("KAFKA_TOOLS_LOG4J_LOGLEVEL", "WARN"),
        ("KAFKA_KRAFT_CLUSTER_ID", "a"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ("KAFKA_UI_PORT", "tcp://10.0.0.2:80"),
        ("KAFKA_SERVICE_HOST", "10.0.0.1"),
        ("KAFKA_0_SERVICE_PORT", "9092"),
        ("KAFKA_SERVICE_PORT_TCP_CLIENT", "9092"),
        ("KAFKA_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
        ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ("KAFKA_TLS_SERVICE_HOST", "10.0.0.3"),
        ("KAFKA_ZOOKEEPER_PORT_2181_TCP_PORT", "2181"),
        ("KAFKA_ETCD_PORT", "tcp://10.0.0.4:2379"),
        ("KAFKA_ETCD_SERVICE_PORT_CLIENT", "2379"),
    ];
    assert_eq!(applied(&skipped), [""; 0]);
    assert_eq!(applied(&[("KAFKA_PORT", "9092")]), ["port=9092"]);
}

#[test]
fn every_known_key_can_be_set_by_a_variable() {
    for key in crate::keys::all_keys() {
        let variable = format!("KAFKA_{}", key.name.to_uppercase().replace('.', "_"));
        assert!(applied(&[(&variable, "1")]).contains(&format!("{}=1", key.name)), "{variable}");
    }
}

#[test]
fn listeners_are_derived_from_advertised_listeners_unless_set() {
    let advertised = (ADVERTISED_VARIABLE, "A://kafka:1, B://[::1]:2");
    assert_eq!(applied(&[advertised])[1], "listeners=A://0.0.0.0:1,B://0.0.0.0:2");
    assert_eq!(applied(&[advertised, ("KAFKA_LISTENERS", "A://:3")])[1], "listeners=A://:3");
    assert_eq!(
        layered(&[(LISTENERS, "A://127.0.0.1:1")], &[advertised], &[])[1],
        "listeners=A://127.0.0.1:1"
    );
    assert_eq!(applied(&[("KAFKA_CFG_ADVERTISED_LISTENERS", "A://kafka:1")]).len(), 1);
}

#[test]
fn a_listener_and_a_mechanism_are_recognized_in_any_spelling() {
    let listeners = ("KAFKA_LISTENERS", "SASL://:1,SASL_SSL://:2,SSL-IN://:3");
    for (name, key) in [
        ("SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG", "sasl_ssl.scram-sha-256.sasl.jaas.config"),
        ("SASL_SSL_SCRAM_SHA_256_SASL_JAAS_CONFIG", "sasl_ssl.scram-sha-256.sasl.jaas.config"),
        ("SASL_SCRAM-SHA-512_SASL_JAAS_CONFIG", "sasl.scram-sha-512.sasl.jaas.config"),
        ("SASL_SSL_SSL_CLIENT_AUTH", "sasl_ssl.ssl.client.auth"),
        ("SASL_SSL_CLIENT_AUTH", "sasl.ssl.client.auth"),
        ("SSL_IN_SSL_CLIENT_AUTH", "ssl-in.ssl.client.auth"),
    ] {
        let found = applied(&[listeners, (&format!("KAFKA_LISTENER_NAME_{name}"), "x")]);
        assert_eq!(found[0], format!("listener.name.{key}=x"));
    }
}

#[test]
fn values_use_the_escapes_of_a_properties_file() {
    for (written, meant) in [
        ("a \\\n   b;\n", "a b;"),
        ("a \\\r\n   b;\r\n", "a b;"),
        ("a\r", "a"),
        ("BEGIN\nkey=\n#END", "BEGIN\nkey=\n#END"),
        (r"a\nb\\c", "a\nb\\c"),
        ("=zürich", "=zürich"),
    ] {
        assert_eq!(text::unescape(written).unwrap(), meant, "{written:?}");
    }
    let message = refusal(&[("KAFKA_SSL_KEY_PASSWORD", r"hunter2\users")]);
    assert!(message.starts_with("KAFKA_SSL_KEY_PASSWORD: ") && !message.contains("hunter2"), "{message}");
}

/// Tries every string of up to six characters that are special in the properties syntax.
#[test]
fn no_line_of_a_value_is_lost() {
    const LETTERS: [char; 6] = ['\\', '\n', '\r', ' ', '#', '='];
    for length in 0..=6 {
        for number in 0..LETTERS.len().pow(length) {
            let letter = |place| LETTERS[number / LETTERS.len().pow(place) % LETTERS.len()];
            let value = format!("a{}z", (0..length).map(letter).collect::<String>());
            assert!(text::unescape(&value).unwrap().ends_with('z'), "{value:?}");
        }
    }
}

#[test]
fn two_variables_that_disagree_are_refused() {
    let message = refusal(&[("KAFKA_CFG_NUM_PARTITIONS", "1"), ("KAFKA_NUM_PARTITIONS", "2")]);
    assert!(message.starts_with("KAFKA_NUM_PARTITIONS: KAFKA_CFG_NUM_PARTITIONS "), "{message}");
    assert_eq!(applied(&[("KAFKA_CFG_NUM_PARTITIONS", "1"), ("KAFKA_NUM_PARTITIONS", "1")]).len(), 1);
}

#[test]
fn only_variables_that_are_settings_must_be_utf8() {
    let apply = |name: &str| {
        let environment = Environment::new([(name.into(), OsString::from_vec(vec![0xff]))]);
        environment.apply(Properties::default(), &Properties::default()).map(drop)
    };
    assert!(apply("LANG").is_ok() && apply("KAFKA_HEAP_OPTS").is_ok());
    assert_eq!(apply("KAFKA_LOG_DIRS").unwrap_err().to_string(), "KAFKA_LOG_DIRS: the value is not UTF-8");
}

#[test]
fn stores_and_passwords_come_from_the_secrets_directory() {
    let dir = tempfile::tempdir().unwrap();
    let large = "a".repeat(crate::bounds::CREDENTIALS_BYTES_MAX + 1);
    for (name, content) in
        [("a.jks", ""), ("unix", "one\n"), ("windows", "\u{feff}two\r\n"), ("large", &large)]
    {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    let apply = |variables: Pairs<'_>| {
        let environment = Environment { secrets_dir: dir.path().to_owned(), ..environment(variables) };
        let result = environment.apply(Properties::default(), &Properties::default());
        result.map(|(properties, _)| lines(&properties)).map_err(|error| error.to_string())
    };
    let found = apply(&[
        ("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks"),
        ("KAFKA_SSL_KEYSTORE_LOCATION", "/replaced"),
        ("KAFKA_SSL_KEY_CREDENTIALS", "unix"),
        ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "windows"),
    ]);
    let location = format!("ssl.keystore.location={}/a.jks", dir.path().display());
    assert_eq!(found.unwrap(), ["ssl.key.password=one", &location, "ssl.truststore.password=two"]);
    assert!(apply(&[("KAFKA_SSL_TRUSTSTORE_FILENAME", "b.jks")]).unwrap_err().contains("b.jks"));
    assert!(apply(&[("KAFKA_SSL_KEY_CREDENTIALS", "large")]).unwrap_err().contains("more than"));
    let message = apply(&[("KAFKA_SSL_KEY_CREDENTIALS", "hunter2")]).unwrap_err();
    assert!(message.starts_with("KAFKA_SSL_KEY_CREDENTIALS: ") && !message.contains("hunter2"), "{message}");
}

#[test]
fn an_unsupported_security_variable_prevents_startup() {
    for variable in [
        "KAFKA_CLIENT_USERS",
        "KAFKA_CLIENT_PASSWORDS_FILE",
        "KAFKA_INTER_BROKER_PASSWORD",
        "KAFKA_CERTIFICATE_PASSWORD",
        "KAFKA_TLS_CLIENT_AUTH",
        "KAFKA_TLS_EXTERNAL_CLIENT_AUTH",
        "KAFKA_ZOOKEEPER_PROTOCOL",
        "KAFKA_ZOOKEEPER_TLS_VERIFY_HOSTNAME",
        "KAFKA_OPTS_FILE",
        "KAFKA_CFG_SASL_ENABLED_MECHANISMS_FILE",
    ] {
        let message = refusal(&[(variable, "hunter2")]);
        assert!(message.starts_with(variable) && !message.contains("hunter2"), "{message}");
        assert_eq!(applied(&[(variable, "")]), [""; 0]);
    }
    assert_eq!(
        applied(&[("KAFKA_ZOOKEEPER_PROTOCOL", "PLAINTEXT"), ("KAFKA_CONTROLLER_USER", "a")]),
        [""; 0]
    );
}

#[test]
fn bitnamis_default_of_client_certificates_is_not_lost_silently() {
    let store = ("KAFKA_CFG_SSL_KEYSTORE_LOCATION", "/a.jks");
    assert!(refusal(&[store]).contains("KAFKA_CFG_SSL_CLIENT_AUTH"));
    assert_eq!(applied(&[store, ("KAFKA_CFG_SSL_CLIENT_AUTH", "none")]).len(), 2);
    assert_eq!(applied(&[("KAFKA_CFG_ETCD_SSL_KEYSTORE_LOCATION", "/a.jks")]).len(), 1);
}

#[test]
fn client_auth_of_one_listener_does_not_cover_another() {
    let common = [
        ("KAFKA_CFG_SSL_KEYSTORE_LOCATION", "/a.jks"),
        ("KAFKA_CFG_LISTENERS", "A://:1,B://:2,C://:3,CONTROLLER://:4"),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "A:SSL,B:SASL_SSL,C:PLAINTEXT,CONTROLLER:SSL"),
        ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CFG_LISTENER_NAME_A_SSL_CLIENT_AUTH", "none"),
    ];
    let with = |variable, value| [&common[..], &[(variable, value)]].concat();
    assert!(
        refusal(&with("KAFKA_CFG_LISTENER_NAME_C_SSL_CLIENT_AUTH", "none")).contains("every TLS listener")
    );
    assert!(refusal(&with("KAFKA_CFG_SSL_CLIENT_AUTH", "")).contains("every TLS listener"));
    assert_eq!(applied(&with("KAFKA_CFG_LISTENER_NAME_B_SSL_CLIENT_AUTH", "required")).len(), 6);
}

#[test]
fn a_jaas_file_outside_kafka_opts_prevents_startup() {
    const OPTION: &str = "-Djava.security.auth.login.config=/jaas.conf";
    assert!(refusal(&[("EXTRA_ARGS", OPTION)]).starts_with("EXTRA_ARGS: "));
    assert_eq!(applied(&[("KAFKA_JMX_OPTS", OPTION), ("KAFKA_OPTS", OPTION)]), [""; 0]);
}

#[test]
fn a_message_about_a_key_names_its_variable() {
    let variables = environment(&[("KAFKA_CFG_NUM_PARTITIONS", "many"), ("KAFKA_NUM", "1")]);
    let (properties, origins) = variables.apply(Properties::default(), &Properties::default()).unwrap();
    let message = resolve(properties, 1).unwrap_err().to_string();
    assert_eq!(origins.mentioned_in(&message).as_deref(), Some("KAFKA_CFG_NUM_PARTITIONS"));
    let overrides = [("num.partitions", "some")].into_iter().collect();
    assert_eq!(variables.apply(Properties::default(), &overrides).unwrap().1.mentioned_in(&message), None);
}

#[test]
fn the_cluster_id_is_any_line_of_text() {
    let id = |variables: Pairs<'_>| environment(variables).cluster_id().map(|found| found.map(|one| one.id));
    assert_eq!(
        id(&[("CLUSTER_ID", "test-cluster\r"), ("KAFKA_CLUSTER_ID", "b")]),
        Ok(Some("test-cluster".into()))
    );
    assert_eq!(id(&[("CLUSTER_ID", ""), ("KAFKA_KRAFT_CLUSTER_ID", "b")]), Ok(Some("b".into())));
    assert_eq!(id(&[]), Ok(None));
    assert!(id(&[("CLUSTER_ID", "a\nb")]).is_err());
    assert!(id(&[("CLUSTER_ID", &"a".repeat(CLUSTER_ID_BYTES_MAX + 1))]).is_err());
}

#[test]
fn only_known_keys_that_no_provider_reads_are_reported_as_unread() {
    let variables = environment(&[
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_SSL_KEY_PASSWORD", "a"),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_BROKERS", "a:1"),
    ]);
    let file = [("ssl.key.password", "${env:KAFKA_SSL_KEY_PASSWORD}")].into_iter().collect();
    assert_eq!(variables.unread(&file), ["KAFKA_NODE_ID"]);
}

/// If these variables were skipped as unknown keys, each of three pods would form a cluster of its own.
#[test]
fn a_command_variable_for_a_setting_is_not_ignored() {
    for (command, setting) in [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", "KAFKA_CONTROLLER_QUORUM_VOTERS"),
        ("KAFKA_NODE_ID_COMMAND", "KAFKA_NODE_ID"),
        ("BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
        ("KAFKA_CFG_SUPER_USERS_COMMAND", "KAFKA_CFG_SUPER_USERS"),
    ] {
        let message = refusal(&[(command, "echo hunter2")]);
        assert!(message.starts_with(command) && message.contains(&format!("set {setting} to")), "{message}");
        assert!(!message.contains("hunter2") && applied(&[(command, "")]).is_empty());
    }
    assert_eq!(
        applied(&[("KAFKA_PROBE_COMMAND", "true"), ("PROMPT_COMMAND", "true")]),
        ["probe.command=true"]
    );
}

#[test]
fn initial_controllers_that_include_other_nodes_stop_a_combined_node() {
    let with = |voters: &str, more: (&str, &str)| {
        let variables = [("KAFKA_CFG_NODE_ID", "0"), ("KAFKA_INITIAL_CONTROLLERS", voters), more];
        environment(&variables)
            .apply(Properties::default(), &Properties::default())
            .map(|(all, _)| lines(&all).len())
    };
    let combined = ("KAFKA_CFG_PROCESS_ROLES", "controller,broker");
    for voters in ["0@a:9093:x,1@b:9093:y", "1@b:9093:y", "b:9093"] {
        assert!(with(voters, combined).unwrap_err().to_string().starts_with("KAFKA_INITIAL_CONTROLLERS: "));
        assert_eq!(with(voters, ("KAFKA_CFG_PROCESS_ROLES", "broker")), Ok(2));
        assert_eq!(with(voters, ("KAFKA_CLUSTER_MODE", "standalone")), Ok(2));
    }
    assert_eq!([with("0@a:9093:x", combined), with("", combined)], [Ok(2), Ok(2)]);
}
