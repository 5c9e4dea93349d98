//! An etcd that has lost writes.

use crate::harness::*;

/// Writes `/id` and requires it, as a broker does with its cluster id.
async fn join(session: &Session) {
    session.multi(&[Op::create("/id", "ours"), Op::create("/epoch", "1")]).await.unwrap();
    session.require("/id", |found| (found == Some(b"ours")).then_some(()).ok_or("not ours".to_owned()));
}

/// The session logs this event code, and then neither reads nor writes.
async fn assert_stops(session: &Session, etcd: &Member, event: &str) {
    until(|| logged(event) > 0).await;
    let (read, _write) = (session.get("/epoch", false), session.create(Op::create("/after", "")));
    assert!(io().timeout(secs(2), read).await.is_err());
    assert_eq!(etcd.ctl("get /thalweg//after").await, "");
}

#[test]
#[ignore = "needs etcd"]
fn a_restore_that_rewinds_revisions_stops_the_session_for_good() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        join(&session).await;
        etcd.ctl("snapshot save snapshot").await;
        // A deletion does not raise the write counter.
        session.delete("/epoch", 0).await.unwrap();
        etcd.restore("").await;
        etcd.start().await;
        until(|| logged("etcd_restored") > 0).await;
        connect(etcd.config()).await.ensure(&["/past/the/old/revision"]).await.unwrap();
        assert_stops(&session, &etcd, "etcd_restored").await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_restore_with_a_bumped_revision_stops_writers_and_readers() {
    run(async {
        let mut etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let (writer, reader) = (connect(proxy.config()).await, connect(proxy.config()).await);
        join(&writer).await;
        etcd.ctl("snapshot save snapshot").await;
        reader.exists("/lost", true).await.unwrap();
        writer.ensure(&["/lost"]).await.unwrap();
        next_change(&reader).await;
        let revision = etcd.revision().await;
        proxy.cut();
        // 3.4 lacks the flags. There, another tenant's writes raise the revision.
        let can_bump = programs().join("etcdutl").exists();
        etcd.restore(if can_bump { "--bump-revision 1000000 --mark-compacted" } else { "" }).await;
        etcd.start().await;
        while etcd.revision().await <= revision {
            etcd.ctl("put /tenant x").await;
        }
        proxy.heal();
        assert_stops(&writer, &etcd, "etcd_restored").await;
        assert_stops(&reader, &etcd, "etcd_restored").await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_restore_that_loses_nothing_keeps_a_session_without_a_gauge() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        join(&session).await;
        etcd.ctl("snapshot save snapshot").await;
        etcd.restore("").await;
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
        await_watch(&session).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_restore_stops_a_session_that_has_missed_all_lost_writes() {
    run(async {
        let mut etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        session.restore_gauge().await.unwrap();
        session.ensure(&["/more/revisions/than/a/new/log/has/entries"]).await.unwrap();
        proxy.cut();
        etcd.ctl("snapshot save snapshot").await;
        join(&connect(etcd.config()).await).await;
        etcd.restore("").await;
        etcd.start().await;
        proxy.heal();
        assert_stops(&session, &etcd, "etcd_restored").await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_defragmentation_and_a_restart_are_no_restore() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.restore_gauge().await.unwrap();
        join(&session).await;
        etcd.ctl(&format!("compact --physical {}", etcd.revision().await)).await;
        etcd.ctl("defrag").await;
        etcd.kill();
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
    });
}

/// A member that was paused may serve one (etcd#20418).
#[test]
#[ignore = "needs etcd"]
fn one_stale_read_is_no_restore() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        await_watch(&session).await;
        let range = r#"{"response_range":{"header":{"revision":"1"}}}"#;
        let body =
            format!(r#"{{"header":{{"revision":"1"}},"succeeded":true,"responses":[{range},{range}]}}"#);
        let stale = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        proxy.next(1, |request| request.contains("request_range"), Action::Respond(stale.leak()));
        proxy.end_watches();
        assert!(!is_next_session_new(&session).await);
        assert_eq!(logged("etcd_restored"), 0);
    });
}

/// A simple token ends in a Raft index. etcd waits until it has applied that index, which a restore resets.
#[test]
#[ignore = "needs etcd"]
fn a_token_from_before_a_restore_does_not_hide_it() {
    run(async {
        let mut etcd = Member::started("").await;
        etcd.enable_users().await;
        connect(with_login(etcd.config())).await.ensure(&["/raises-the-index"; 50]).await.unwrap();
        let session = connect(with_login(etcd.config())).await;
        etcd.ctl("snapshot save snapshot").await;
        session.ensure(&["/lost"]).await.unwrap();
        etcd.restore("").await;
        etcd.start().await;
        assert_stops(&session, &etcd, "etcd_restored").await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn an_etcd_with_an_empty_disk_is_refused_until_its_data_is_back() {
    run(async {
        let mut etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        join(&session).await;
        etcd.ctl("snapshot save snapshot").await;
        etcd.lose_disk();
        etcd.start().await;
        assert_stops(&session, &etcd, "etcd_server_refused").await;
        assert_eq!(etcd.revision().await, 1);
        etcd.restore("").await;
        etcd.start().await;
        assert_eq!(data(&session, "/epoch").await.unwrap(), "1");
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_deleted_prefix_does_not_read_as_deleted_nodes() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        join(&session).await;
        etcd.ctl("del --prefix /thalweg/").await;
        assert_eq!(session.children("/", false).await, Err(StoreError::ConnectionLoss));
        assert_stops(&session, &etcd, "etcd_server_refused").await;
        assert_eq!(etcd.ctl("get --prefix /").await, "");
    });
}

/// The next fence found a lower version of the session key, and reconnected for ever.
#[test]
#[ignore = "needs etcd"]
fn a_restore_that_loses_only_a_fence_keeps_the_session() {
    run(async {
        let mut etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        etcd.ctl("snapshot save snapshot").await;
        proxy.next(1, is_write, Action::Drop);
        session.create(Op::create("/n", "")).await.unwrap_err();
        assert_eq!(data(&session, "/n").await, None);
        proxy.always(|_| true, Action::Drop);
        session.create(Op::create("/n", "")).await.unwrap_err();
        etcd.restore("").await;
        etcd.start().await;
        etcd.ctl("put /tenant x").await;
        proxy.heal();
        await_watch(&session).await;
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_gauge_rises_with_a_restore_and_not_with_writes_or_a_restart() {
    run(async {
        let mut etcd = Member::started("").await;
        etcd.enable_users().await;
        let config = with_login(etcd.config());
        let measure = async || {
            let session = connect(config.clone()).await;
            await_watch(&session).await;
            session.restore_gauge().await.unwrap().unwrap()
        };
        let first = measure().await;
        etcd.kill();
        etcd.start().await;
        let restarted = measure().await;
        assert!(restarted.start() <= first.end(), "{first:?}, {restarted:?}");
        etcd.ctl("snapshot save snapshot").await;
        etcd.restore("").await;
        etcd.start().await;
        let restored = measure().await;
        assert!(restored.start() > restarted.end(), "{restarted:?}, {restored:?}");
    });
}
