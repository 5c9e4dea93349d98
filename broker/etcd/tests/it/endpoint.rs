//! Endpoints that are not what the settings say.

use crate::harness::*;

#[test]
#[ignore = "needs etcd"]
fn a_gateway_that_is_switched_off_is_named() {
    run(async {
        let etcd = Member::started("--enable-grpc-gateway=false").await;
        assert_names(&failure_of(etcd.config()).await, "enable-grpc-gateway");
    });
}

/// With `--listen-client-http-urls`, which etcd 3.4.16 lacks, the client port closes the connection of every HTTP/1.1 request.
#[test]
#[ignore = "needs etcd"]
fn a_port_that_serves_only_grpc_names_the_flag_of_the_http_port() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        proxy.cut();
        assert_names(&failure_of(proxy.config()).await, "--listen-client-http-urls");
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_peer_port_is_named_and_skipped() {
    run(async {
        let etcd = Member::started("").await;
        assert_names(&failure_of(config(&[etcd.peer])).await, "client port");
        await_watch(&connect(config(&[etcd.peer, etcd.address, etcd.peer])).await).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn plaintext_to_a_tls_port_and_the_reverse_name_the_scheme() {
    run(async {
        let (secured, plain) = (Member::with_mutual_tls().await, Member::started("").await);
        let mut with_tls = secured.tls_config(None);
        with_tls.endpoints = plain.config().endpoints;
        let failures = (failure_of(secured.config()).await, failure_of(with_tls).await);
        assert_names(&failures.0, "https://");
        assert_names(&failures.1, "http://");
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_size_limit_of_a_proxy_fails_a_write_for_certain() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        proxy.next(1, is_write, Action::Respond("HTTP/1.1 413 Too Large\r\nContent-Length: 6\r\n\r\n<html>"));
        assert!(matches!(session.create(Op::create("/n", "")).await, Err(StoreError::TooLarge(_))));
    });
}

#[test]
#[ignore = "needs etcd"]
fn clusters_with_similar_prefixes_do_not_see_each_other() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.children("/", true).await.unwrap();
        for prefix in ["/thalweg0", "/thalweg-2", "/thalweg/inner"] {
            let mut config = etcd.config();
            config.prefix = prefix.to_owned();
            connect(config).await.create(Op::create("/n", "")).await.unwrap();
        }
        assert_eq!(session.children("/", false).await, Ok(vec![]));
        await_watch(&session).await;
    });
}

/// It takes a minute, so it is in the module that starts first.
#[test]
#[ignore = "needs etcd"]
fn a_stream_that_falls_silent_is_replaced_and_a_quiet_one_is_not() {
    run(async {
        let etcd = Member::started("").await;
        let (broken, healthy) = (Proxy::to(&etcd), Proxy::to(&etcd));
        let created = "HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n{\"result\":{\"created\":true}}\n";
        broken.next(1, is_watch, Action::Respond(created));
        let mut elsewhere = healthy.config();
        elsewhere.prefix = "/quiet".to_owned();
        let quiet = connect(elsewhere).await;
        quiet.exists("/never", true).await.unwrap();
        io().sleep(secs(1)).await;
        await_watch(&connect(broken.config()).await).await;
        assert_eq!((broken.count(is_watch), healthy.count(is_watch), logged("etcd_disconnected")), (2, 1, 0));
    });
}
