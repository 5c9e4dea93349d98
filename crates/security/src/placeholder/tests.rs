use proptest::prelude::*;

use super::*;

/// A directory with secrets; `@` in a setting stands for it.
struct Secrets(tempfile::TempDir);

impl Secrets {
    fn new() -> Secrets {
        let secrets = Secrets(tempfile::tempdir().unwrap());
        std::fs::create_dir(secrets.0.path().join("in")).unwrap();
        secrets.write("in/a.properties", "al=old\nal=hunter2\nnested=${env:PATH}\nbo=caf\u{e9}\nx\\:y=z\n");
        secrets.write("in/token", "hunter3\n");
        secrets.write("inside.properties", "al=hunter4");
        secrets
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    fn properties(&self, settings: &[(&str, &str)]) -> BTreeMap<String, String> {
        let declared = [
            ("config.providers", "file, dir,env,classless,"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
            ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ];
        let dir = self.0.path().to_str().unwrap();
        declared
            .iter()
            .chain(settings)
            .map(|(key, value)| ((*key).to_owned(), value.replace('@', dir)))
            .collect()
    }

    fn resolve(&self, value: &str, settings: &[(&str, &str)]) -> Result<String, String> {
        let mut properties = self.properties(&[settings, &[("the.key", value)]].concat());
        resolve(&mut properties).map_err(|error| error.to_string())?;
        Ok(properties["the.key"].clone())
    }
}

#[test]
fn placeholders_are_replaced_as_in_kafka() {
    let secrets = Secrets::new();
    for (value, expected) in [
        ("a \"${file:@/in/a.properties:al}\" ${dir:@/in:token}.", "a \"hunter2\" hunter3\n."),
        ("${env:CARGO_PKG_NAME}${env::CARGO_PKG_NAME}", "thalweg-securitythalweg-security"),
        ("${file:@/in/a.properties:bo}", "caf\u{e9}"),
        ("${file:@/in/a.properties:x:y}", "z"),
        ("${file:@/in/a.properties:nested}", "${env:PATH}"),
        ("${name} $1 ${open:", "${name} $1 ${open:"),
    ] {
        assert_eq!(secrets.resolve(value, &[]).as_deref(), Ok(expected));
    }
}

#[test]
fn a_secrets_file_from_windows_is_read() {
    let secrets = Secrets::new();
    let text = "\u{feff}al=caf\u{e9}\r\n";
    for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        secrets.write("windows", bytes);
        assert_eq!(secrets.resolve("${file:@/windows:al}", &[]).as_deref(), Ok("caf\u{e9}"));
    }
}

#[test]
fn an_unresolved_placeholder_is_an_error_without_secrets() {
    let secrets = Secrets::new();
    secrets.write("broken", "\nhunter5\\u12");
    secrets.write("latin1", b"al=hunter\xe9");
    for (value, cause) in [
        ("a${hunter:6}", "not declared"),
        ("${classless:a}", "not declared"),
        ("${file:@/none:al}", "No such file"),
        ("${file:@/in:al}", "not a regular file"),
        ("${file:@/in/a.properties:eve}", "no such key"),
        ("${file:@/broken:al}", "line 2"),
        ("${file:@/latin1:al}", "UTF-8"),
        ("${file:al}", "needs a path"),
        ("${dir:@/in:none}", "No such file"),
        ("${dir:@:latin1}", "UTF-8"),
        ("${dir:@/in:../inside.properties}", "without a slash"),
        ("${env:THALWEG_NOT_SET}", "not set"),
        ("${env:}", "not set"),
        ("${env:a:PATH}", "no path"),
    ] {
        let error = secrets.resolve(value, &[]).unwrap_err();
        assert!(error.starts_with("the.key: ") && error.contains(cause), "{value}: {error}");
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn allowlists_limit_what_is_read() {
    let secrets = Secrets::new();
    let root = secrets.0.path();
    std::os::unix::fs::symlink(root.join("inside.properties"), root.join("in/link")).unwrap();
    let limits = [
        ("config.providers.file.param.allowed.paths", "@/in,"),
        ("config.providers.dir.param.allowed.paths", "@/in"),
        ("config.providers.env.param.allowlist.pattern", "CARGO_PKG_N.*|ATH"),
    ];
    for allowed in ["${file:@/in/a.properties:al}", "${dir:@/in:token}", "${env:CARGO_PKG_NAME}"] {
        assert!(secrets.resolve(allowed, &limits).is_ok(), "{allowed}");
    }
    for outside in [
        "${file:@/inside.properties:al}",
        "${file:@/in/../inside.properties:al}",
        "${file:@/in/link:al}",
        "${dir:@:inside.properties}",
        "${env:PATH}",
    ] {
        assert!(secrets.resolve(outside, &[]).is_ok(), "{outside}");
        assert!(secrets.resolve(outside, &limits).unwrap_err().contains("provider's allow"), "{outside}");
    }
}

#[test]
fn a_misconfigured_provider_is_rejected() {
    let secrets = Secrets::new();
    for setting in [
        ("config.providers.file.class", "com.example.Vault"),
        ("config.providers.file.param.allowed.paths", "relative"),
        ("config.providers.file.param.allowed.paths", "@/none"),
        ("config.providers.file.param.allowed.path", "@"),
        ("config.providers.env.param.allowed.paths", "@"),
        ("config.providers.env.param.allowlist.pattern", "a)|(b"),
    ] {
        assert!(secrets.resolve("", &[setting]).unwrap_err().contains(setting.0), "{setting:?}");
    }
    let java = JavaOptions("-Dorg.apache.kafka.automatic.config.providers=none".to_owned());
    assert!(Provider::of("file", &secrets.properties(&[]), &java).unwrap_err().contains("not allowed"));
}

#[test]
fn resolved_values_are_redacted_in_messages() {
    let secrets = Secrets::new();
    secrets.write("short", "1");
    let mut properties = secrets.properties(&[("a.b", "${env:CARGO_PKG_NAME}"), ("c.d", "${dir:@:short}")]);
    let resolved = resolve(&mut properties).unwrap();
    assert_eq!(resolved.redact("1 THALWEG-SECURITY"), "1 ${env:CARGO_PKG_NAME}");
    assert_eq!(resolved.redact("c.d=1, not 11"), format!("c.d={}, not 11", resolved.written("c.d").unwrap()));
    assert!(!format!("{resolved:?}").contains("thalweg-security"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(421), ..Default::default() })]

    #[test]
    fn placeholders_are_found_where_kafkas_pattern_finds_them(text in r"(\$\{|[${}:aé]){0,12}") {
        let pattern = regex_lite::Regex::new(r"\$\{([^}]*?):(([^}]*?):)?([^}]*?)\}").unwrap();
        let expected = pattern.captures(&text).map(|found| {
            let group = |number| found.get(number).map_or("", |group| group.as_str());
            Placeholder { at: found.get(0).unwrap().range(), alias: group(1), path: group(3), key: group(4) }
        });
        prop_assert_eq!(find(&text), expected);
        parse(&text);
    }
}
