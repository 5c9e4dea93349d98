//! Test cases of certificate chains and trust stores, each with its expected result. `trust` checks Thalweg
//! against them, and `java` checks a JVM.

use crate::algorithms::algorithms;
use crate::pki::{
    Draft, Issued, PRINTABLE, ca, ca_with_path_length, der, draft, general_name, name, oid, sequence,
};

pub struct Shape {
    pub name: String,
    pub chain: Vec<Issued>,
    pub trusted: Vec<Issued>,
    /// The host that a client connects to, if it checks the name.
    pub host: Option<&'static str>,
    /// The expected result as a client chain and as a server chain: None if it is accepted, or else part of
    /// the error message.
    pub refusals: [Option<&'static str>; 2],
    /// Whether Java accepts the chain although Thalweg does not support its algorithm.
    pub is_unsupported: bool,
    /// Whether Java's trust manager is called without a handshake, because some systems disable DSA in
    /// `jdk.tls.disabledAlgorithms`, and Java 25 refuses SHA-224 in a handshake of TLS 1.3.
    pub is_path_only: bool,
}

impl Shape {
    pub fn refused(&mut self, why: &'static str) -> &mut Shape {
        self.refusals = [Some(why); 2];
        self
    }

    pub fn refused_if(&mut self, why: Option<&'static str>) {
        self.refusals = [why; 2];
    }
}

pub struct Shapes {
    all: Vec<Shape>,
    pub root: Issued,
}

impl Shapes {
    /// Adds a case that is expected to be accepted, unless the caller changes that.
    pub fn add(&mut self, name: &str, chain: &[&Issued], trusted: &[&Issued]) -> &mut Shape {
        let owned = |all: &[&Issued]| all.iter().copied().cloned().collect();
        let (name, chain, trusted) = (name.to_owned(), owned(chain), owned(trusted));
        self.all.push(Shape {
            name,
            chain,
            trusted,
            host: None,
            refusals: [None; 2],
            is_unsupported: false,
            is_path_only: false,
        });
        self.all.last_mut().unwrap()
    }

    /// Adds a case with a leaf that the trusted root has signed.
    pub fn leaf(&mut self, name: &str, leaf: Draft) -> &mut Shape {
        let root = self.root.clone();
        self.add(name, &[&leaf.by(&root)], &[&root])
    }

    /// Adds a case with a leaf that is signed by this trusted certificate.
    fn anchor(&mut self, name: &str, anchor: Draft) -> &mut Shape {
        let anchor = anchor.self_signed();
        self.add(name, &[&draft("alice").by(&anchor)], &[&anchor])
    }

    /// Adds a case with a chain below the trusted root, in which each draft signs the next.
    pub fn below(&mut self, name: &str, drafts: Vec<Draft>) -> &mut Shape {
        let (root, mut chain) = (self.root.clone(), Vec::<Issued>::new());
        for draft in drafts {
            chain.push(draft.by(chain.last().unwrap_or(&root)));
        }
        self.add(name, &chain.iter().rev().collect::<Vec<_>>(), &[&root])
    }
}

const NOT_CA: &str = "is not a CA";
const UNKNOWN: &str = "neither is in the trust store";
const KEY_USAGE: &str = "2.5.29.15";
const EXTENDED_USAGE: &str = "2.5.29.37";

pub fn all() -> Vec<Shape> {
    let mut shapes = Shapes { all: Vec::new(), root: ca("O=Example/CN=Root CA").self_signed() };
    for add in
        [anchors, themselves, leaves, intermediates, order, algorithms, name_constraints, policies, hosts]
    {
        add(&mut shapes);
    }
    shapes.all
}

fn not_ca(subject: &str) -> Draft {
    draft(subject).with("2.5.29.19", sequence(&[]))
}

fn bits(byte: u8) -> Vec<u8> {
    der(3, &[u8::try_from(byte.trailing_zeros()).unwrap(), byte])
}

fn anchors(s: &mut Shapes) {
    let root = s.root.clone();
    s.anchor("anchor is a CA", ca("ca"));
    s.anchor("anchor says CA:FALSE", not_ca("bob")).refused(NOT_CA);
    s.anchor("anchor of version 3 has no basic constraints", draft("bob")).refused(NOT_CA);
    s.anchor("anchor of version 1", draft("ca").version(1));
    s.anchor("anchor lacks keyCertSign", ca("ca").with(KEY_USAGE, bits(0x80))).refused("keyCertSign");
    s.anchor("anchor has keyCertSign", ca("ca").with(KEY_USAGE, bits(0x04)));
    s.anchor("anchor has expired", ca("ca").years(10, 11));
    s.anchor("anchor has an unknown critical extension", ca("ca").critical("1.2.3.4", der(5, &[])));
    s.add("issuer is unknown", &[&draft("alice").by(&ca("other").self_signed())], &[&root]).refused(UNKNOWN);
    let forged = ca("O=Example/CN=Root CA").self_signed();
    let leaf = draft("alice").by(&forged);
    s.add("issuer has the anchor's name only", &[&leaf], &[&root]).refused("not signed by");
    s.add("forged anchor comes along", &[&leaf, &forged], &[&root]).refused("not signed by");
    s.add("two anchors have one name", &[&leaf], &[&root, &forged]);
    let bob = not_ca("bob").self_signed();
    s.add("trusted non-CA comes along", &[&draft("admin").by(&bob), &bob], &[&bob]).refused(NOT_CA);
    let promoted = ca("bob").key(&bob.draft.key).self_signed();
    s.add("trusted non-CA calls itself a CA", &[&draft("admin").by(&bob), &promoted], &[&bob])
        .refused(NOT_CA);
    let renewed = Draft { serial: 2, ..root.draft.clone() }.self_signed();
    s.add("anchor comes along with an old serial", &[&draft("alice").by(&root), &root], &[&renewed]);
    let by_serial =
        draft("alice").with("2.5.29.35", sequence(&[der(0xa1, &general_name("DN:ca")), der(0x82, &[1])]));
    s.add("leaf names the anchor's serial", &[&by_serial.clone().by(&root)], &[&root]);
    s.add("leaf names another serial", &[&by_serial.by(&root)], &[&renewed]).refused("serial number");
    let identified = ca("ca").with("2.5.29.14", der(4, &[1])).self_signed();
    for (id, why) in [(1, None), (2, Some("key identifier"))] {
        let leaf = draft("alice").with("2.5.29.35", sequence(&[der(0x80, &[id])])).by(&identified);
        s.add(&format!("leaf names key identifier {id}"), &[&leaf], &[&identified]).refused_if(why);
    }
    let respelled = Draft { subject: name("O=EXAMPLE/CN= root  ca", PRINTABLE), ..root.draft.clone() };
    s.add("issuer is spelled differently", &[&draft("alice").signed(&respelled)], &[&root]);
    let short = ca_with_path_length("ca", 0).self_signed();
    let middle = ca("middle").by(&short);
    s.add("anchor's path length is exceeded", &[&draft("alice").by(&middle), &middle], &[&short]);
}

fn themselves(s: &mut Shapes) {
    let other = ca("other").self_signed();
    for (name, own) in [
        ("says CA:FALSE", not_ca("alice").self_signed()),
        ("says CA:TRUE", ca("alice").self_signed()),
        ("is of version 1", draft("alice").version(1).self_signed()),
        ("has an unknown issuer", draft("alice").by(&other)),
        ("has expired", draft("alice").years(10, 11).self_signed()),
        ("is for code signing", usage(&["1.3.6.1.5.5.7.3.3"]).self_signed()),
    ] {
        s.add(&format!("trusted itself and {name}"), &[&own], &[&own]);
    }
    let alice = not_ca("alice").self_signed();
    s.add("has a trusted one's name", &[&not_ca("alice").self_signed()], &[&alice]).refused(NOT_CA);
    s.add("has a trusted one's key", &[&draft("admin").key(&alice.draft.key).self_signed()], &[&alice])
        .refused(UNKNOWN);
    s.add("sibling of a trusted one", &[&draft("bob").by(&other), &other], &[&draft("alice").by(&other)])
        .refused(UNKNOWN);
    s.add("trusted one comes second", &[&draft("admin").self_signed(), &alice], &[&alice]).refused(UNKNOWN);
    let shape = s.add("trusted itself for another host", &[&alice], &[&alice]);
    (shape.host, shape.refusals[1]) = (Some("broker.example"), Some("not for broker.example"));
}

fn usage(purposes: &[&str]) -> Draft {
    draft("alice").with(EXTENDED_USAGE, sequence(&purposes.iter().copied().map(oid).collect::<Vec<_>>()))
}

fn leaves(s: &mut Shapes) {
    s.leaf("version 1", draft("alice").version(1));
    s.leaf("version 2", draft("alice").version(2));
    s.leaf("version 1 with extensions", not_ca("alice").version(1)).refused("version 3");
    s.leaf("leaf is a CA", ca("alice"));
    s.leaf("expired", draft("alice").years(10, 11)).refused("expired");
    s.leaf("version 1 has expired", draft("alice").version(1).years(10, 11)).refused("expired");
    s.leaf("not valid yet", draft("alice").years(48, 49)).refused("not valid before");
    s.leaf("negative serial", Draft { serial: 0x80, ..draft("alice") });
    s.leaf("unknown extension", draft("alice").with("1.2.3.4", der(5, &[])));
    s.leaf("unknown critical extension", draft("alice").critical("1.2.3.4", der(5, &[]))).refused("critical");
    s.leaf("critical key identifier", draft("alice").critical("2.5.29.14", der(4, &[1]))).refused("critical");
    s.leaf("duplicate extension", draft("alice").names("DNS:a").names("DNS:b")).refused("duplicate");
    s.leaf("malformed critical key usage", draft("alice").critical(KEY_USAGE, der(5, &[])))
        .refused("malformed");
    s.leaf("no subject", draft("").names("DNS:a")).refused("neither a subject");
    s.leaf(
        "no subject but critical names",
        draft("").critical("2.5.29.17", sequence(&[general_name("DNS:a")])),
    );
    s.leaf("digitalSignature", draft("alice").critical(KEY_USAGE, bits(0x80)));
    s.leaf("keyEncipherment only", draft("alice").with(KEY_USAGE, bits(0x20))).refused("digitalSignature");
    s.leaf("serverAuth", usage(&["1.3.6.1.5.5.7.3.1"])).refusals[0] = Some("clientAuth");
    s.leaf("clientAuth", usage(&["1.3.6.1.5.5.7.3.2"])).refusals[1] = Some("serverAuth");
    s.leaf("serverAuth and clientAuth", usage(&["1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2"]));
    s.leaf("any extended usage", usage(&["2.5.29.37.0"]));
    s.leaf("gated cryptography", usage(&["2.16.840.1.113730.4.1"])).refusals[0] = Some("clientAuth");
    s.leaf("Netscape client", draft("alice").with("2.16.840.1.113730.1.1", bits(0x80))).refusals[1] =
        Some("Netscape");
    s.leaf("Netscape server", draft("alice").with("2.16.840.1.113730.1.1", bits(0x40))).refusals[0] =
        Some("Netscape");
}

fn intermediates(s: &mut Shapes) {
    let for_servers = sequence(&[oid("1.3.6.1.5.5.7.3.1")]);
    for (name, middle, why) in [
        ("is a CA", ca("middle"), None),
        ("says CA:FALSE", not_ca("middle"), Some(NOT_CA)),
        ("has no basic constraints", draft("middle"), Some(NOT_CA)),
        ("is of version 1", draft("middle").version(1), Some(NOT_CA)),
        ("is a new root key of version 1", draft("O=Example/CN=Root CA").version(1), None),
        ("has expired", ca("middle").years(10, 11), Some("expired")),
        ("lacks keyCertSign", ca("middle").with(KEY_USAGE, bits(0x80)), Some("keyCertSign")),
        ("is for servers only", ca("middle").with(EXTENDED_USAGE, for_servers), None),
        (
            "has an unknown critical extension",
            ca("middle").critical("1.2.3.4", der(5, &[])),
            Some("critical"),
        ),
        ("has path length 0", ca_with_path_length("middle", 0), None),
    ] {
        s.below(&format!("intermediate {name}"), vec![middle, draft("alice")]).refused_if(why);
    }
    s.below("version 1 below an intermediate", vec![ca("middle"), draft("alice").version(1)]);
    s.below("path length 1", vec![ca_with_path_length("a", 1), ca("b"), draft("alice")]);
    s.below("path length exceeded", vec![ca_with_path_length("a", 0), ca("b"), draft("alice")])
        .refused("pathlen");
    s.below(
        "path length raised",
        vec![ca_with_path_length("a", 1), ca_with_path_length("b", 5), ca("c"), draft("d")],
    )
    .refused("pathlen");
    s.below("self-issued CA does not count", vec![ca_with_path_length("a", 0), ca("a"), draft("alice")]);
    for (count, why) in [(8, None), (11, Some("more than 10"))] {
        s.below(&format!("chain of {count}"), (0..count).map(|index| ca(&format!("ca{index}"))).collect())
            .refused_if(why);
    }
}

fn order(s: &mut Shapes) {
    let (root, unrelated) = (s.root.clone(), ca("stranger").self_signed());
    let upper = ca("upper").by(&root);
    let lower = ca("lower").by(&upper);
    let leaf = draft("alice").by(&lower);
    s.add("root comes along", &[&leaf, &lower, &upper, &root], &[&root]);
    s.add("out of order", &[&leaf, &root, &upper, &lower], &[&root]);
    s.add("with an unrelated certificate", &[&leaf, &unrelated, &lower, &upper], &[&root]);
    s.add("with duplicates", &[&leaf, &leaf, &lower, &lower, &upper], &[&root]);
    s.add("intermediate is missing", &[&leaf, &upper], &[&root]).refused(UNKNOWN);
    s.add("only the intermediate is trusted", &[&leaf, &lower, &upper, &root], &[&lower]);
    s.add("intermediates are in the trust store", &[&leaf], &[&root, &upper, &lower]);
    let expired = upper.draft.clone().years(10, 11).by(&root);
    s.add("expired twin comes first", &[&leaf, &lower, &expired, &upper], &[&root]);
    let crossed = root.draft.clone().by(&unrelated);
    s.add("root is cross-signed", &[&leaf, &lower, &upper, &crossed], &[&root]);
    s.add("cross-signer is trusted", &[&leaf, &lower, &upper, &crossed], &[&unrelated]);
    let bob = not_ca("bob").by(&root);
    s.add("non-CA out of order", &[&draft("admin").by(&bob), &unrelated, &bob], &[&root]).refused(NOT_CA);
    for (name, anchor) in
        [("version 1", draft("ca").version(1)), ("path length 0", ca_with_path_length("ca", 0))]
    {
        let anchor = anchor.self_signed();
        let middle = ca("middle").by(&anchor);
        let chain = [&draft("alice").by(&middle), &unrelated, &middle];
        s.add(&format!("out of order below an anchor with {name}"), &chain, &[&anchor]);
    }
    let twins: Vec<Issued> = (0..7).map(|_| ca("twin").self_signed()).collect();
    s.add("certificates name each other", &twins.iter().collect::<Vec<_>>(), &[&root]).refused(UNKNOWN);
}

fn constrained(subject: &str, tag: u8, base: &str) -> Draft {
    ca(subject).critical("2.5.29.30", sequence(&[der(tag, &sequence(&[general_name(base)]))]))
}

fn name_constraints(s: &mut Shapes) {
    const NETWORK: &str = "IP:10.0.0.0.255.0.0.0";
    for (base, subject, names, is_within) in [
        ("DNS:example.org", "a b", "DNS:a.example.org", true),
        ("DNS:example.org", "a b", "DNS:EXAMPLE.org", true),
        ("DNS:example.org", "a b", "DNS:badexample.org", false),
        ("DNS:example.org", "a.example.org", "", true),
        ("DNS:example.org", "a.example.com", "", false),
        ("DNS:example.org", "a.example.com", "IP:10.0.0.1", false),
        ("DNS:example.org", "a.example.com", "DNS:a.example.org", true),
        (NETWORK, "a b", "IP:10.1.2.3", true),
        (NETWORK, "a b", "IP:11.1.2.3", false),
        (NETWORK, "11.1.2.3", "", false),
        ("DN:O=Example", "O=example/CN=alice", "", true),
        ("DN:O=Example", "O=Other/CN=alice", "", false),
        ("EMAIL:example.org", "a b", "EMAIL:a@example.org", true),
        ("EMAIL:example.org", "a b", "EMAIL:a@b.example.org", false),
        ("URI:example.org", "a b", "URI:spiffe://example.org/a", true),
        ("URI:example.org", "a b", "URI:spiffe://example.com/a", false),
    ] {
        for (tag, verb, is_allowed) in [(0xa0, "permits", is_within), (0xa1, "excludes", !is_within)] {
            let leaf = if names.is_empty() { draft(subject) } else { draft(subject).names(names) };
            s.below(
                &format!("CA {verb} {base}: {subject} {names}"),
                vec![constrained("middle", tag, base), leaf],
            )
            .refused_if((!is_allowed).then_some("name constraints"));
        }
    }
    let outside = || draft("a b").names("DNS:a.example.org DNS:a.example.com");
    let middle = || constrained("middle", 0xa0, "DNS:example.org");
    s.below("one of two names is outside", vec![middle(), outside()]).refused("name constraints");
    s.below("constraints reach down", vec![middle(), ca("lower ca"), outside()]).refused("name constraints");
    s.below("no name of the constrained kind", vec![middle(), draft("a b").names("IP:10.0.0.1")]);
    s.anchor("anchor's name constraints", constrained("ca", 0xa0, "DN:O=Other"));
}

fn policies(s: &mut Shapes) {
    const ANY: &str = "2.5.29.32.0";
    let with = |draft: Draft, id: &str| draft.critical("2.5.29.32", sequence(&[sequence(&[oid(id)])]));
    let strict = |id: &str| with(ca("middle"), id).critical("2.5.29.36", sequence(&[der(0x80, &[0])]));
    let mapping =
        || strict("1.2.3").critical("2.5.29.33", sequence(&[sequence(&[oid("1.2.3"), oid("1.2.4")])]));
    for (name, middle, policy, is_valid) in [
        ("differs but is not required", with(ca("middle"), "1.2.3"), "1.2.4", true),
        ("is the required one", strict("1.2.3"), "1.2.3", true),
        ("is not the required one", strict("1.2.3"), "1.2.4", false),
        ("is below anyPolicy", strict(ANY), "1.2.4", true),
        ("is anyPolicy", strict("1.2.3"), ANY, true),
        ("is anyPolicy, inhibited", strict("1.2.3").critical("2.5.29.54", der(2, &[0])), ANY, false),
        ("is mapped", mapping(), "1.2.4", true),
        ("is mapped away", mapping(), "1.2.3", false),
    ] {
        s.below(&format!("policy {name}"), vec![middle, with(draft("alice"), policy)])
            .refused_if((!is_valid).then_some("policy"));
    }
    s.below("required policy is missing", vec![strict("1.2.3"), draft("alice")]).refused("policy");
    let notice = sequence(&[sequence(&[oid("1.3.6.1.5.5.7.2.1"), der(0x16, b"https://ca.example")])]);
    let qualified = sequence(&[sequence(&[oid("1.2.3"), notice])]);
    s.leaf("policy qualifiers", draft("alice").with("2.5.29.32", qualified.clone()));
    s.leaf("critical policy qualifiers", draft("alice").critical("2.5.29.32", qualified))
        .refused("qualifiers");
}

fn hosts(s: &mut Shapes) {
    for (host, subject, names, is_named) in [
        ("a.example.org", "x", "DNS:b.example.org DNS:A.example.org", true),
        ("a.example.org", "x", "DNS:b.example.org", false),
        ("a.example.org", "a.example.org", "", true),
        ("a.example.org", "a.example.org", "IP:10.0.0.1", true),
        ("a.example.org", "a.example.org", "DNS:b.example.org", false),
        ("a.example.org", "CN=x/CN=a.example.org", "", true),
        ("a.example.org", "CN=a.example.org/CN=x", "", false),
        ("a.example.org", "*.example.org", "", true),
        ("a.example.org", "x", "DNS:*.example.org", true),
        ("a.b.example.org", "x", "DNS:*.example.org", false),
        ("example.org", "x", "DNS:*.example.org", false),
        ("kafka-1.example.org", "x", "DNS:kafka-*.example.org", true),
        ("zoo-1.example.org", "x", "DNS:kafka-*.example.org", false),
        ("kafka.local", "x", "DNS:*.local", true),
        ("localhost", "*", "", false),
        ("localhost", "localhost", "", true),
        ("10.0.0.1", "x", "IP:10.0.0.1", true),
        ("10.0.0.1", "x", "IP:10.0.0.2", false),
        ("10.0.0.1", "10.0.0.1", "", false),
        ("10.0.0.1", "x", "DNS:10.0.0.1", false),
        ("::1", "x", "IP:0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1", true),
    ] {
        let leaf = if names.is_empty() { draft(subject).version(1) } else { draft(subject).names(names) };
        let shape = s.leaf(&format!("host {host}: {subject} {names}"), leaf);
        (shape.host, shape.refusals[1]) = (Some(host), (!is_named).then_some("not for"));
    }
}
