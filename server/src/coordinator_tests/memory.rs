//! Groups at the limit of `coordinator.memory.bytes`.

use super::*;

const MEMORY_BYTES: usize = 1 << 20;

impl Rig {
    fn try_commit(&self, group: &str, partition: i32, metadata_bytes: usize) -> Result<(), GroupError> {
        let (group, offset) = (text(group), committed(&"m".repeat(metadata_bytes)));
        let nobody = Identity { generation: -1, ..Identity::default() };
        self.run(async move |shard| {
            commit(&shard.groups, group, nobody, vec![(long_topic(), partition, offset)], 9).await
        })
    }

    fn try_join(&self, group: &str, member_id: &StrBytes, metadata_bytes: usize) -> Joined {
        let protocols = vec![(text("range"), vec![0; metadata_bytes].into())];
        let (group, request) =
            (text(group), Join { member_id: member_id.clone(), protocols, ..join_request() });
        self.run(async move |shard| join(&shard.groups, group, request, &Latch::new()).await)
    }
}

#[test]
fn the_memory_limit_refuses_new_groups_then_new_offsets_and_never_an_existing_offset() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::with_memory(&world, MEMORY_BYTES);
    rig.create_long_topic();
    let refused = Err(GroupError::NotAvailable);
    let groups = (0..1000).position(|group| rig.try_commit(&group.to_string(), 0, 0) == refused).unwrap();
    let offsets = (1..1000).position(|partition| rig.try_commit("0", partition, 0) == refused).unwrap();
    assert!(groups > 50 && offsets > 50, "{groups} groups, {offsets} offsets");
    assert!(rig.shard.budget.offsets.used() <= MEMORY_BYTES * 3 / 8);
    assert_eq!([100, 4000].map(|metadata_bytes| rig.try_commit("1", 0, metadata_bytes)), [Ok(()), refused]);
    rig.stop();

    let rig = Rig::with_memory(&world, MEMORY_BYTES / 50);
    assert_eq!(rig.fetch("0").unwrap().len(), 1 + offsets);
    assert!((0..groups).all(|group| rig.try_commit(&group.to_string(), 0, 0).is_ok()));
    assert_eq!(rig.try_commit("new", 0, 0), refused);
    let all = (0..groups).map(|group| text(&group.to_string())).collect();
    rig.run(async |shard| delete(&shard.groups, all).await);
    assert_eq!((rig.shard.budget.offsets.used(), rig.try_commit("new", 0, 0)), (0, Ok(())));
}

#[test]
fn the_memory_limit_refuses_new_members_and_lets_existing_ones_rejoin() {
    let rig = Rig::with_memory(&SimWorld::new(SimOptions::new(1)), MEMORY_BYTES);
    let joined = ["a", "b", "c", "d"].map(|group| rig.try_join(group, &StrBytes::new(), 60_000));
    assert_eq!(
        joined.each_ref().map(|joined| joined.error),
        [None, None, None, Some(GroupError::NotAvailable)]
    );
    let rejoined = |bytes| rig.try_join("a", &joined[0].member_id, bytes).error;
    assert_eq!([60_000, 130_000, 200_000].map(rejoined), [None, None, Some(GroupError::NotAvailable)]);
    assert_eq!(rejoined(130_000), None, "the member is still in its group");
}

/// Otherwise the group would consume without ever committing, and skip or repeat records after each rebalance.
#[test]
fn a_group_with_members_makes_its_first_commit_when_new_groups_are_refused() {
    let rig = Rig::with_memory(&SimWorld::new(SimOptions::new(1)), MEMORY_BYTES);
    rig.create_long_topic();
    let Joined { member_id, generation, .. } = rig.try_join("g", &StrBytes::new(), 0);
    let member = Identity { member_id, generation, ..Identity::default() };
    let request =
        Sync { member: member.clone(), protocol_type: None, protocol: None, assignments: Vec::new() };
    rig.run(async |shard| sync(&shard.groups, text("g"), request, &Latch::new()).await);
    assert!((0..1000).any(|group| rig.try_commit(&group.to_string(), 0, 0).is_err()));
    let offsets = (0..20).map(|partition| (long_topic(), partition, committed(""))).collect();
    assert_eq!(rig.run(async |shard| commit(&shard.groups, text("g"), member, offsets, 9).await), Ok(()));
}

/// The assignment stays when a member rejoins, so its size must not be counted as freed.
#[test]
fn an_assignment_does_not_make_room_for_more_metadata() {
    let rig = Rig::with_memory(&SimWorld::new(SimOptions::new(1)), 1 << 16);
    let Joined { member_id, generation, .. } = rig.try_join("g", &StrBytes::new(), 0);
    let member = Identity { member_id: member_id.clone(), generation, ..Identity::default() };
    let assignments = vec![(member_id.clone(), vec![0; 12_000].into())];
    let request = Sync { member, protocol_type: None, protocol: None, assignments };
    assert_eq!(
        rig.run(async |shard| sync(&shard.groups, text("g"), request, &Latch::new()).await).error,
        None
    );
    assert_eq!(rig.try_join("g", &member_id, 10_000).error, Some(GroupError::NotAvailable));
}
