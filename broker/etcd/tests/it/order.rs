//! The order of calls, and writes with an unknown outcome.

use crate::harness::*;

#[test]
#[ignore = "needs etcd"]
fn no_call_overtakes_a_delayed_write() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        session.ensure(&["/n"]).await.unwrap();
        proxy.next(1, is_write, Action::Delay(secs(1)));
        let calls: Vec<_> =
            (0..50).map(|version| (session.set("/n", b"", version), session.exists("/n", false))).collect();
        for (version, (set, read)) in (1..).zip(calls) {
            assert_eq!(
                (set.await.unwrap().version, read.await.unwrap().unwrap().version),
                (version, version)
            );
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_late_write_is_not_applied_after_a_read_has_missed_it() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        // From the second round on, attempts to fence the write arrive late too.
        for dropped in 1..=3 {
            proxy.next(dropped, is_write, Action::Drop);
            assert_eq!(session.create(Op::create("/late", "")).await, Err(StoreError::ConnectionLoss));
            assert_eq!(data(&session, "/late").await, None);
            proxy.deliver_dropped();
            assert_eq!(data(&session, "/late").await, None);
        }
        session.create(Op::create("/late", "")).await.unwrap();
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_late_write_is_not_applied_after_its_session_has_expired() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        proxy.next(1, is_write, Action::Drop);
        assert_eq!(session.create(Op::create("/late", "")).await, Err(StoreError::ConnectionLoss));
        let lease = session.credentials().id;
        drop(session);
        etcd.ctl(&format!("lease revoke {lease:x}")).await;
        proxy.deliver_dropped();
        assert_eq!(data(&connect(etcd.config()).await, "/late").await, None);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_write_whose_response_is_lost_is_not_sent_again() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        session.ensure(&["/n"]).await.unwrap();
        // The second response is that of the fence.
        proxy.next(2, is_write, Action::DropResponse);
        assert_eq!(session.set("/n", b"", -1).await, Err(StoreError::ConnectionLoss));
        assert_eq!(session.set("/n", b"", -1).await.unwrap().version, 2);
    });
}
