use proptest::prelude::*;

use super::*;

/// The options of the section `S`.
fn section(content: impl AsRef<[u8]>, java_options: &str) -> Result<Option<LoginOptions>, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("jaas.conf");
    std::fs::write(&path, content).unwrap();
    let java = JavaOptions(format!("-Djava.security.auth.login.config={} {java_options}", path.display()));
    Ok(File::of(&java)?.unwrap().section("S").map(options))
}

fn in_file(written: &str, java_options: &str) -> Result<String, String> {
    Ok(section(format!("S {{ a.B required {written} }};"), java_options)?.unwrap()["x"].clone())
}

fn in_setting(written: &str) -> Result<String, String> {
    Ok(options(&modules(&format!("a.B REQUIRED {written}"))?)["x"].clone())
}

/// The values are those of Java 17 and Kafka 3.2.0.
#[test]
fn values_are_read_as_java_reads_them() {
    for (written, value) in [
        (r#"x = "a\"b;c'}//" ;"#, "a\"b;c'}//"),
        (r#"x="\t\n\\\q\101\477\0";"#, "\t\n\\qA'7\0"),
        (r#""x"="caf\351 é";"#, "café é"),
        ("x=admin-secret_1.$;", "admin-secret_1.$"),
        ("x=\"\";", ""),
        ("x=a x=b;", "b"),
        ("x=a/* x=b */;", "a"),
        ("x=a// x=b\r;", "a"),
        ("x=a / x=b\n;", "a"),
        ("x=\"a b\n;", "a b"),
        ("y=\"a\"x=\"b\";", "b"),
    ] {
        assert_eq!(in_setting(written).as_deref(), Ok(value), "{written}");
        assert_eq!(in_file(written, "").as_deref(), Ok(value), "{written}");
    }
}

#[test]
fn single_quotes_are_quotes_in_a_setting_and_refused_in_a_file() {
    assert_eq!(in_setting("'x'='a \"b\" \\'';").as_deref(), Ok("a \"b\" '"));
    assert!(in_file("x='a';", "").unwrap_err().contains("double quotes"));
}

#[test]
fn unambiguous_text_that_java_refuses_is_accepted() {
    assert_eq!(in_setting("x=a; c.D optional x=b;").as_deref(), Ok("a"));
    for (written, value) in
        [("x=123;", "123"), ("x=a@b/c;", "a@b/c"), ("x=/a/b;", "/a/b"), ("x=a # x=b\n;", "a")]
    {
        assert_eq!(in_file(written, "").as_deref(), Ok(value), "{written}");
    }
}

#[test]
fn an_error_has_line_and_column_and_no_value() {
    for (file, place, cause) in [
        ("S { a.B required; };\r\nT {\r\n a.B required x=\"hidden\" };", "line 3, column 26", "';'"),
        ("S { a.B required x=\"hidden\"; }\nT { a.B required; };", "line 2, column 1", "';' after the '}'"),
        ("S { a.B required x=\"hidden;\n};", "line 1, column 20", "not closed"),
        ("S { a.B required x=hidden/more\n; };", "line 1, column 26", "slash"),
        ("S { a.B required x=my hidden; };", "line 1, column 29", "'='"),
        ("S { a.B required x=; };", "line 1, column 20", "value"),
        ("S { a.B hidden; };", "line 1, column 9", "control flag"),
        ("S { a.B required;", "line 1, column 18", "the end"),
        ("/*\n*/ S {};\nS {};", "line 3, column 1", "duplicate section S"),
        ("S { a.B required x=\"a${hidden}\"; };", "line 1, column 20", "system property"),
    ] {
        let error = section(file, "").unwrap_err();
        assert!(error.contains(&format!("jaas.conf, {place}: ")) && error.contains(cause), "{file}: {error}");
        assert!(!error.contains("hidden"), "{error}");
    }
    for setting in ["", "a.B", "a.B required x=hidden", "a.B required x \"hidden\";", "a.B required; }"] {
        let error = modules(setting).err().unwrap();
        assert!(error.starts_with("line 1, column ") && !error.contains("hidden"), "{setting}: {error}");
    }
}

#[test]
fn system_properties_are_expanded_in_a_file_only() {
    let java = "-Dsecret=old -Dsecret=hunter2 -Dempty=";
    for (value, expanded) in [
        ("a${secret}${/}b", "ahunter2/b"),
        ("${{secret}}${secret}", "${{secret}}hunter2"),
        ("${open", "${open"),
    ] {
        assert_eq!(in_file(&format!("x=\"{value}\";"), java).as_deref(), Ok(expanded));
    }
    assert!(in_file("x=\"${empty}\";", java).unwrap_err().contains("empty"));
    assert!(in_file("x=\"${file:/a:b}\";", java).unwrap_err().contains("${file:/a:b}"));
    assert_eq!(in_file("x=\"${a}\";", "-Dpolicy.expandProperties=false").as_deref(), Ok("${a}"));
    assert_eq!(in_setting("x=\"${a}\";").as_deref(), Ok("${a}"));
}

#[test]
fn a_file_from_windows_is_read() {
    let text = "\u{feff}S {\r\n  a.B required\r\n  x=\"café\";\r\n};\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    let with_latin1_comment = [b"// caf\xe9\n", &text.as_bytes()[3..]].concat();
    for file in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), with_latin1_comment] {
        assert_eq!(section(file, "").unwrap().unwrap()["x"], "café");
    }
    for file in [&utf16(u16::to_le_bytes)[2..], b"S { a.B required x=\"caf\xe9\"; };"] {
        assert!(section(file, "").unwrap_err().contains("as UTF-8"));
    }
}

#[test]
fn the_jaas_file_is_located_as_in_a_jvm() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for named in [format!("={path}"), format!("file:{path}"), format!("file://{path}"), "${it}".to_owned()] {
        let java = JavaOptions(format!("-Dit={path} -Djava.security.auth.login.config={named}"));
        assert_eq!(File::of(&java).unwrap().unwrap().path, path);
    }
    assert_eq!(section("S {};", ""), Ok(None));
}

#[test]
fn unsupported_or_forbidden_modules_are_rejected() {
    let checked = |class: &str, java: &str| {
        check_classes(&modules(&format!("{class} required;")).unwrap(), &JavaOptions(java.to_owned()))
    };
    assert_eq!(checked(PLAIN, ""), Ok(()));
    assert!(checked("com.example.Ldap", "").unwrap_err().contains("com.example.Ldap"));
    for (property, listed, other) in [("allowed", true, false), ("disallowed", false, true)] {
        let java = format!("-Dorg.apache.kafka.{property}.login.modules={PLAIN}");
        assert_eq!((checked(PLAIN, &java).is_ok(), checked(SCRAM, &java).is_ok()), (listed, other));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(85), ..Default::default() })]

    #[test]
    fn an_escaped_value_round_trips(value: String, quote in "[\"']", gap in r"( |\r\n|/\* ; \*/|// ;\n){0,3}") {
        let escaped = value.replace('\\', "\\\\").replace(&quote, &format!("\\{quote}"));
        let escaped = escaped.replace('\n', "\\n").replace('\r', "\\r");
        prop_assert_eq!(in_setting(&format!("{gap}x{gap}={gap}{quote}{escaped}{quote}{gap};{gap}")), Ok(value));
    }

    #[test]
    fn arbitrary_text_causes_no_panic(text in r#"(S \{|a required|x=|\$\{|[{};"'\\/*#é7 \n]){0,30}"#) {
        parse(text.as_bytes());
    }
}
