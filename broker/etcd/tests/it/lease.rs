//! Sessions on leases.

use thalweg_etcd::Etcd;

use crate::harness::*;

/// A session that knows all members and uses the one at `first`. It owns `/e`.
async fn connect_to(members: &[Member; 3], first: usize, ttl: u64) -> Session {
    let proxies = members.each_ref().map(Proxy::to);
    proxies.iter().for_each(Proxy::cut);
    proxies[first].heal();
    let session = connect(with_ttl(ttl, config(&proxies.each_ref().map(|proxy| proxy.address)))).await;
    session.create(Op::ephemeral("/e", "")).await.unwrap();
    await_watch(&session).await;
    proxies.iter().for_each(Proxy::heal);
    session
}

async fn assert_outlives_its_ttl(session: &Session) {
    io().sleep(session.session_timeout() + secs(3)).await;
    assert!(data(session, "/e").await.is_some());
    assert_eq!(logged("etcd_lease_expired"), 0);
}

#[test]
#[ignore = "needs etcd"]
fn a_set_does_not_detach_a_node_from_its_lease() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let owner = connect(etcd.config()).await;
        owner.create(Op::ephemeral("/e", "")).await.unwrap();
        owner.set("/e", b"own", 0).await.unwrap();
        session.set("/e", b"other", -1).await.unwrap();
        owner.close().await.unwrap();
        assert_eq!(data(&session, "/e").await, None);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_lease_lasts_as_long_as_its_process_and_until_the_local_deadline() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let owner = connect(with_ttl(4, etcd.config())).await;
        owner.create(Op::ephemeral("/e", "")).await.unwrap();
        await_watch(&session).await;
        session.exists("/e", true).await.unwrap();
        assert_outlives_its_ttl(&owner).await;
        let deadline = owner.expiry();
        drop(owner);
        assert_eq!(next_change(&session).await, ("/e".to_owned(), Change::Deleted));
        assert!(io().now() >= deadline);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_keep_alive_of_a_dead_lease_ends_the_session() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(with_ttl(4, etcd.config())).await;
        etcd.revoke(&session).await;
        // Sooner than an idle session reads its key.
        io().timeout(secs(7), until(|| logged("etcd_lease_expired") > 0)).await.unwrap();
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_calls_of_an_expired_session_do_not_reach_the_next_one() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        etcd.revoke(&session).await;
        let [sent, queued] = ["/a", "/b"].map(|path| session.create(Op::create(path, "")));
        assert_eq!(sent.await, Err(StoreError::ConnectionLoss));
        assert_eq!(queued.await, Err(StoreError::SessionExpired));
        assert_eq!(session.children("/", false).await, Ok(vec![]));
    });
}

#[test]
#[ignore = "needs etcd"]
fn closing_an_expired_session_begins_no_new_one() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        etcd.revoke(&session).await;
        assert_eq!(session.close().await, Ok(()));
        assert_eq!(session.exists("/", false).await, Err(StoreError::Closed));
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_new_process_closes_the_session_of_a_killed_one() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.create(Op::ephemeral("/e", "")).await.unwrap();
        let credentials = session.credentials();
        drop(session);
        let resume = || Etcd::start(&io(), &etcd.config(), Some(credentials.clone())).unwrap();
        let heir = resume();
        assert!(!is_next_session_new(&heir).await);
        heir.close().await.unwrap();
        let late = resume();
        assert_eq!(late.next_event().await, Event::Expired);
        assert_eq!(data(&late, "/e").await, None);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_session_survives_a_leader_change_and_a_dead_one_still_expires() {
    run(async {
        let mut members = Member::three().await;
        let session = connect_to(&members, 0, 6).await;
        connect(with_ttl(6, members[1].config())).await.create(Op::ephemeral("/dead", "")).await.unwrap();
        await_watch(&session).await;
        session.exists("/dead", true).await.unwrap();
        members[0].kill();
        assert_outlives_its_ttl(&session).await;
        assert_eq!(next_change(&session).await, ("/dead".to_owned(), Change::Deleted));
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_session_survives_an_outage_that_is_longer_than_its_ttl() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(with_ttl(5, etcd.config())).await;
        session.create(Op::ephemeral("/e", "")).await.unwrap();
        etcd.kill();
        io().sleep(secs(6)).await;
        assert!(session.expiry() < io().now());
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
        assert!(data(&session, "/e").await.is_some());
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_session_and_its_watch_leave_a_frozen_member_in_time() {
    run(async {
        let members = Member::three().await;
        let session = connect_to(&members, 2, 6).await;
        session.exists("/n", true).await.unwrap();
        members[2].set_frozen(true);
        connect(members[0].config()).await.ensure(&["/n"]).await.unwrap();
        assert_outlives_its_ttl(&session).await;
        assert_eq!(next_change(&session).await.0, "/n");
    });
}

/// Five members tolerate this. A frozen leader has the same effect on a session that uses a follower.
#[test]
#[ignore = "needs etcd"]
fn two_silent_members_in_a_row_do_not_use_up_the_ttl() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(with_ttl(6, config(&[proxy.address; 3]))).await;
        let deadline = session.expiry();
        proxy.next(2, |request| !is_watch(request), Action::Respond(""));
        assert!(!is_next_session_new(&session).await);
        assert!(io().now() < deadline);
    });
}

#[test]
#[ignore = "needs etcd"]
fn after_a_mass_expiry_every_session_registers_again() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.ensure(&["/ids"]).await.unwrap();
        let proxy = Proxy::to(&etcd);
        let brokers = ["/ids/1", "/ids/2", "/ids/3"].map(|path| (path, start(with_ttl(4, proxy.config()))));
        for (path, broker) in &brokers {
            broker.create(Op::ephemeral(*path, "")).await.unwrap();
        }
        let revision = etcd.revision().await;
        // A leader that wakes up finds all leases expired. The cut keeps queued keep-alives from racing with that.
        proxy.cut();
        etcd.set_frozen(true);
        io().sleep(secs(6)).await;
        etcd.set_frozen(false);
        proxy.heal();
        for (path, broker) in &brokers {
            while broker.next_event().await != Event::Expired {}
            broker.create(Op::ephemeral(*path, "")).await.unwrap();
            let stat = session.exists(path, false).await.unwrap().unwrap();
            assert!(stat.czxid > revision && stat.owner == broker.credentials().id);
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_slow_etcd_gets_a_session_and_keeps_it() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        proxy.always(|_| true, Action::Delay(secs(21) / 10));
        let session = connect(with_ttl(6, proxy.config())).await;
        session.create(Op::ephemeral("/e", "")).await.unwrap();
        assert!(data(&session, "/e").await.is_some());
        assert_eq!(logged("etcd_disconnected"), 0);
    });
}
