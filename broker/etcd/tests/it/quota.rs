//! A full database.

use crate::harness::*;

const SMALL: &str = "--quota-backend-bytes 1000000";

/// Writes history until a write fails.
async fn fill(session: &Session) {
    session.multi(&[Op::ephemeral("/e", ""), Op::create("/n", "")]).await.unwrap();
    while logged("etcd_quota_exceeded") == 0 {
        let set = session.set("/n", &[0; 100_000], -1).await;
        assert!(matches!(set, Ok(_) | Err(StoreError::ConnectionLoss)), "{set:?}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_full_quota_is_an_outage_that_sessions_survive() {
    run(async {
        let etcd = Member::started(SMALL).await;
        let proxy = Proxy::to(&etcd);
        let session = connect(with_ttl(5, proxy.config())).await;
        fill(&session).await;
        let mut waiting = session.write(Op::create("/later", ""));
        assert_names(&failure_of(etcd.config()).await, "etcdctl alarm disarm");
        proxy.end_watches();
        assert!(!is_next_session_new(&session).await);
        assert!(io().timeout(secs(6), &mut waiting).await.is_err());
        etcd.compact().await;
        etcd.ctl("defrag").await;
        etcd.ctl("alarm disarm").await;
        waiting.await.unwrap();
        assert!(data(&session, "/e").await.is_some());
    });
}

/// The close waited behind a write that needs space, so a stopped broker stayed registered.
#[test]
#[ignore = "needs etcd"]
fn a_session_closes_while_the_quota_is_full() {
    run(async {
        let etcd = Member::started(SMALL).await;
        let (session, reader) = (connect(etcd.config()).await, connect(etcd.config()).await);
        fill(&session).await;
        let waiting = session.create(Op::create("/later", ""));
        session.close().await.unwrap();
        assert_eq!(waiting.await, Err(StoreError::Closed));
        assert_eq!(data(&reader, "/e").await, None);
    });
}
