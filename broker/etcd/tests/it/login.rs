//! TLS, users and tokens.

use thalweg_config::{EtcdConfig, Secret};

use crate::harness::*;

async fn refusal_of(config: EtcdConfig) -> String {
    match start(config).next_event().await {
        Event::Refused(why) => why,
        other => panic!("{other:?}"),
    }
}

fn is_login(request: &str) -> bool {
    request.contains("/v3/auth/authenticate")
}

/// Calls, keep-alives and watches go on each time after `invalidate` has made the token useless.
async fn assert_logs_in_again(mut etcd: Member, ttl: u64, invalidate: impl AsyncFn(&Member)) {
    etcd.enable_users().await;
    let proxy = Proxy::to(&etcd);
    let session = connect(with_login(with_ttl(ttl, proxy.config()))).await;
    await_watch(&session).await;
    let logins = proxy.count(is_login);
    invalidate(&etcd).await;
    session.create(Op::create("/n", "")).await.unwrap();
    await_watch(&session).await;
    assert!(proxy.count(is_login) > logins);
    assert_eq!(logged("etcd_disconnected"), 0);
    invalidate(&etcd).await;
    proxy.end_watches();
    assert!(!is_next_session_new(&session).await);
    await_watch(&session).await;
}

async fn with_jwt(ttl: &str) -> Member {
    let mut etcd = Member::new(&format!("--auth-token jwt,priv-key=jwt.key,sign-method=ES256,ttl={ttl}"));
    etcd.openssl("ecparam -genkey -name prime256v1 -noout -out jwt.key").await;
    etcd.start().await;
    etcd
}

#[test]
#[ignore = "needs etcd"]
fn an_expired_simple_token_is_replaced() {
    run(async {
        // Each use prolongs such a token, so it must expire before the first keep-alive.
        let etcd = Member::started("--auth-token-ttl 2").await;
        assert_logs_in_again(etcd, 16, async |_| io().sleep(secs(5)).await).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn an_expired_jwt_is_replaced() {
    run(async {
        assert_logs_in_again(with_jwt("3s").await, 16, async |_| io().sleep(secs(5)).await).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_jwt_from_before_a_change_of_roles_is_replaced() {
    run(async {
        let change = async |etcd: &Member| drop(etcd.ctl("role grant-permission broker read /other").await);
        assert_logs_in_again(with_jwt("1h").await, 60, change).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_wrong_or_missing_password_is_named() {
    run(async {
        let mut etcd = Member::started("").await;
        etcd.enable_users().await;
        assert_names(&refusal_of(etcd.config()).await, "etcd.username");
        let login = Some(("broker".to_owned(), Secret("hunter2\"".to_owned())));
        // An endpoint that is unusable must not hide the refusal.
        let why = refusal_of(EtcdConfig { login, ..config(&[etcd.address, etcd.peer]) }).await;
        assert!(why.contains("etcd.password") && !why.contains("hunter2"), "{why}");
        assert_eq!(logged("etcd_login_refused"), 2);
    });
}

/// A login was refused while authentication was off, so no order of steps secured a running cluster.
#[test]
#[ignore = "needs etcd"]
fn a_session_with_a_login_goes_on_while_authentication_is_enabled_and_disabled() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(with_login(with_ttl(12, etcd.config()))).await;
        await_watch(&session).await;
        assert_eq!(logged("etcd_login_unused"), 1);
        etcd.enable_users().await;
        // The keep-alives are the first to meet it.
        io().sleep(secs(4)).await;
        await_watch(&session).await;
        etcd.ctl("auth disable").await;
        await_watch(&session).await;
        assert_eq!(logged("etcd_disconnected"), 0);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_reconnection_uses_renewed_certificates_and_keeps_them_if_the_file_is_damaged() {
    run(async {
        let mut etcd = Member::with_mutual_tls().await;
        std::fs::copy(etcd.file("plain.pem"), etcd.file("own.pem")).unwrap();
        let session = connect(etcd.tls_config(Some("own.pem"))).await;
        etcd.kill();
        // With a new authority, so that neither old store works.
        etcd.issue_certificates().await;
        std::fs::copy(etcd.file("plain.pem"), etcd.file("own.pem")).unwrap();
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
        std::fs::write(etcd.file("own.pem"), "half a file").unwrap();
        etcd.kill();
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
        assert!(logged("etcd_key_store_unreadable") > 0);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_members_certificate_that_its_gateway_cannot_use_is_named() {
    run(async {
        let mut etcd = Member::with_mutual_tls().await;
        etcd.kill();
        etcd.issue("member", "/O=test", "-addext extendedKeyUsage=serverAuth").await;
        etcd.start().await;
        assert_names(&failure_of(etcd.tls_config(Some("plain.pem"))).await, "clientAuth");
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_prefix_user_can_do_everything_below_its_prefix_only() {
    run(async {
        let mut etcd = Member::started("").await;
        etcd.enable_users().await;
        let elsewhere = EtcdConfig { prefix: "/other".to_owned(), ..with_login(etcd.config()) };
        assert_names(&refusal_of(elsewhere).await, "etcd.prefix");
        crate::model::compare(with_login(etcd.config()), 0).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_withdrawn_permission_is_reported_and_calls_wait_for_it() {
    run(async {
        let mut etcd = Member::started("").await;
        etcd.enable_users().await;
        let session = connect(with_login(etcd.config())).await;
        await_watch(&session).await;
        etcd.ctl("role grant-permission broker --prefix read /thalweg/").await;
        assert_eq!(session.create(Op::create("/n", "")).await, Err(StoreError::ConnectionLoss));
        let waiting = session.create(Op::create("/n", ""));
        until(|| logged("etcd_login_refused") > 0).await;
        etcd.ctl("role grant-permission broker --prefix readwrite /thalweg/").await;
        waiting.await.unwrap();
    });
}

#[test]
#[ignore = "needs etcd"]
fn mutual_tls_works_and_each_side_checks_the_other() {
    run(async {
        let etcd = Member::with_mutual_tls().await;
        await_watch(&connect(etcd.tls_config(Some("named.pem"))).await).await;
        let mut distrusting = etcd.tls_config(Some("named.pem"));
        distrusting.tls.as_mut().unwrap().truststore = Some(etcd.key_store("named.crt"));
        assert_names(&failure_of(distrusting).await, "etcd.ssl.truststore");
        assert_names(&failure_of(etcd.tls_config(None)).await, "etcd.ssl.keystore");
    });
}

#[test]
#[ignore = "needs etcd"]
fn with_users_a_certificate_must_have_no_common_name() {
    run(async {
        let mut etcd = Member::with_mutual_tls().await;
        etcd.enable_users().await;
        assert_names(&refusal_of(with_login(etcd.tls_config(Some("named.pem")))).await, "no common name");
        await_watch(&connect(with_login(etcd.tls_config(Some("plain.pem")))).await).await;
    });
}
