//! How a follower finds its leader's address.

use super::fixture::{follower, run};

/// A leader that moves its listener registers again, and the controller then sends UpdateMetadata but no LeaderAndIsr.
#[test]
fn a_follower_falls_back_to_the_leaders_address_in_the_metadata() {
    run(async |broker| {
        broker.leader.log(0).epochs = vec![1, 1];
        let mut request = broker.leader_and_isr(follower(9));
        request.live_leaders[0].port = 9;
        broker.send_leader_and_isr(&request).await.unwrap();
        broker.pause(5).await;
        assert_eq!(broker.log().end().get(), 2);
    });
}
