//! The mailbox on one thread. `tests/loom` has its races.

use super::mailbox::Mailbox;

fn received(mailbox: &Mailbox<u8>, messages_max: usize) -> Vec<(Vec<u8>, bool)> {
    let mut deliveries = Vec::new();
    mailbox.receive(messages_max, |delivery| deliveries.push((delivery.messages.clone(), delivery.is_last)));
    deliveries
}

#[test]
fn messages_arrive_in_batches_and_the_shutdown_notice_arrives_last() {
    let mut both = Mailbox::wire(2);
    let (to, from) = (both.remove(1), both.remove(0));
    from.send(to.me(), 1);
    from.send(to.me(), 2);
    assert!(!to.has_mail());
    from.flush();
    from.flush();
    from.send(to.me(), 3);
    drop(from);
    assert_eq!(received(&to, 2), [(vec![1, 2], false)]);
    assert_eq!(received(&to, 2), [(vec![3], true)], "what one turn leaves, the next one finds");
    assert!(!to.has_mail());
}

/// Otherwise each turn of each shard would cost time in proportion to the number of shards.
#[test]
fn a_flush_touches_only_the_lists_of_its_recipients() {
    let all = Mailbox::wire(64);
    let (from, to) = (&all[0], &all[40]);
    from.send(to.me(), 1);
    from.send(to.me(), 2);
    let others = from.outgoing.iter().enumerate().filter(|(shard, _)| *shard != 40);
    let locked: Vec<_> = others.map(|(_, list)| list.borrow_mut()).collect();
    from.flush();
    drop(locked);
    assert_eq!(received(to, 9), [(vec![1, 2], false)]);
    assert!(all.iter().all(|mailbox| !mailbox.has_mail()));
}
