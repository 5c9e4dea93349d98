//! One-shot watches on a stream of changes.

use crate::harness::*;

#[test]
#[ignore = "needs etcd"]
fn a_watch_continues_where_a_proxy_has_ended_its_stream() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        let other = connect(etcd.config()).await;
        session.exists("/unchanged", true).await.unwrap();
        for path in ["/a", "/b", "/c"] {
            session.exists(path, true).await.unwrap();
            proxy.cut();
            other.ensure(&[path]).await.unwrap();
            proxy.heal();
            assert_eq!(next_change(&session).await, (path.to_owned(), Change::Created));
            // The next stream repeats this revision, which must not fire the watch again.
            session.exists(path, true).await.unwrap();
        }
        await_watch(&session).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_compacted_watch_fires_every_watch_and_goes_on() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        let other = connect(etcd.config()).await;
        session.ensure(&["/f/n"]).await.unwrap();
        await_watch(&session).await;
        session.get("/f/n", true).await.unwrap();
        session.children("/f", true).await.unwrap();
        proxy.cut();
        other.delete("/f/n", 0).await.unwrap();
        etcd.compact().await;
        proxy.heal();
        assert_eq!([next_change(&session).await.0, next_change(&session).await.0], ["/f/n", "/f"]);
        await_watch(&session).await;
        assert_eq!(logged("etcd_watch_compacted"), 1);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_change_before_the_stream_is_open_fires_its_watch() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        proxy.next(1, is_watch, Action::Delay(secs(2)));
        await_watch(&connect(proxy.config()).await).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_watch_on_a_member_without_a_quorum_ends() {
    run(async {
        let mut members = Member::three().await;
        let proxy = Proxy::to(&members[2]);
        let session = connect(with_ttl(600, proxy.config())).await;
        await_watch(&session).await;
        session.exists("/n", true).await.unwrap();
        // Only the watch can notice: any other call fails after 20 s at the earliest.
        proxy.always(|_| true, Action::Respond(""));
        members[..2].iter_mut().for_each(Member::kill);
        assert_eq!(io().timeout(secs(17), session.next_event()).await.unwrap(), Event::Disconnected);
        proxy.heal();
        members[0].start().await;
        connect(members[0].config()).await.ensure(&["/n"]).await.unwrap();
        assert_eq!(next_change(&session).await.0, "/n");
    });
}

/// The session looked healthy, and no watch ever fired.
#[test]
#[ignore = "needs etcd"]
fn a_proxy_that_buffers_the_stream_is_reported() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        proxy.always(is_watch, Action::Respond("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"));
        let session = connect(proxy.config()).await;
        assert_eq!(session.next_event().await, Event::Disconnected);
        assert_names(&session.last_failure().unwrap(), "proxy");
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_watch_that_always_fails_is_retried_with_a_backoff() {
    run(async {
        let etcd = Member::started("").await;
        let too_large = Action::Respond(
            "HTTP/1.1 429 No\r\nContent-Length: 37\r\n\r\nlarger than max (5000000 vs. 4194304)",
        );
        for action in [Action::Drop, too_large] {
            let proxy = Proxy::to(&etcd);
            proxy.always(is_watch, action);
            let _session = connect(proxy.config()).await;
            io().sleep(secs(3)).await;
            assert!((2..=8).contains(&proxy.count(is_watch)), "{}", proxy.count(is_watch));
        }
    });
}

/// Behind a load balancer, the keep-alives reached a healthy member, and a broker's death was noticed after a minute.
#[test]
#[ignore = "needs etcd"]
fn a_silent_watch_is_replaced_soon_after_a_lease_ends_but_not_for_another_tenants_writes() {
    run(async {
        let etcd = Member::started("").await;
        let (proxy, owner) = (Proxy::to(&etcd), connect(etcd.config()).await);
        owner.create(Op::ephemeral("/e", "")).await.unwrap();
        let created = "HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n{\"result\":{\"created\":true}}\n";
        proxy.next(1, is_watch, Action::Respond(created));
        let session = connect(with_ttl(6, proxy.config())).await;
        session.exists("/e", true).await.unwrap();
        for _ in 0..6 {
            etcd.ctl("put /tenant x").await;
            io().sleep(secs(1)).await;
        }
        assert_eq!(logged("etcd_watch_stalled"), 0);
        etcd.revoke(&owner).await;
        assert_eq!(io().timeout(secs(20), next_change(&session)).await.unwrap().0, "/e");
    });
}
