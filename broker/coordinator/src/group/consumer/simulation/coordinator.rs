//! A minimal coordinator around the classic and consumer group state machines: it routes requests, converts
//! the group and keeps its log.

use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;

use super::TOPICS;
use crate::group::classic::{self, Action, Identity, Join, Sync, Ticket};
use crate::group::consumer::testing::{CLASSIC_LIMITS, Environment, Log, assert_same, matching};
use crate::group::consumer::{ConsumerGroup, Context, Heartbeat, HeartbeatResponse};
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;

pub(super) enum Group {
    Classic(Box<classic::Group>),
    Consumer(Box<ConsumerGroup>),
}

pub(super) struct Coordinator {
    pub group: Group,
    pub env: Environment,
    pub log: Log,
    /// Responses to JoinGroup and SyncGroup that have not been delivered.
    pub responses: Vec<Action>,
    /// The number of conversions of groups with members.
    pub upgrades: usize,
    pub downgrades: usize,
    tickets: u64,
}

impl Coordinator {
    pub(super) fn new() -> Coordinator {
        let group = Group::Classic(Box::new(classic::Group::new(CLASSIC_LIMITS)));
        let (log, responses) = Default::default();
        Coordinator { group, env: Environment::new(), log, responses, upgrades: 0, downgrades: 0, tickets: 0 }
    }

    /// Applies an event, and executes the resulting actions of either kind of group.
    fn event<R>(
        &mut self,
        event: impl FnOnce(&mut Group, &Context, &mut Output, &mut Vec<Action>) -> R,
    ) -> R {
        let (cx, mut out, mut actions) = (self.env.cx(), Output::default(), Vec::new());
        let result = event(&mut self.group, &cx, &mut out, &mut actions);
        if let Group::Consumer(group) = &mut self.group
            && let Some(downgrade) = group.take_downgrade()
        {
            self.group =
                Group::Classic(Box::new(classic::Group::downgraded(CLASSIC_LIMITS, downgrade, cx.clock)));
            self.downgrades += 1;
        }
        while !actions.is_empty() {
            match (actions.remove(0), &mut self.group) {
                (Action::Store(id, metadata), Group::Classic(group)) => {
                    out.records.push_group(cx.name, &metadata);
                    group.stored(cx.clock, id, Ok(()), &mut actions);
                }
                (action, _) => self.responses.push(action),
            }
        }
        self.log.append(&out.records);
        result
    }

    pub(super) fn heartbeat(&mut self, request: &Heartbeat) -> Result<HeartbeatResponse, Refusal> {
        let converts = matches!(&self.group, Group::Classic(group) if group.member_count() > 0);
        let result = self.event(|group, cx, out, actions| match group {
            Group::Consumer(group) => group.heartbeat(request, cx, out),
            Group::Classic(classic) if request.member_epoch == 0 => {
                let (upgraded, response) = ConsumerGroup::upgrade(&classic.to_state(), request, cx, out)?;
                classic.close(GroupError::Rebalance, cx.clock, actions);
                *group = Group::Consumer(Box::new(upgraded));
                Ok(response)
            }
            Group::Classic(_) => Err(GroupError::NotFound.into()),
        });
        self.upgrades += usize::from(converts && result.is_ok());
        result
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket { shard: ShardId(0), number: self.tickets }
    }

    pub(super) fn join(&mut self, join: Join) -> Ticket {
        let ticket = self.ticket();
        self.event(|group, cx, out, actions| {
            if let Group::Consumer(empty) = group
                && empty.member_count() == 0
            {
                empty.tombstones(cx.name, out);
                *group = Group::Classic(Box::new(classic::Group::new(CLASSIC_LIMITS)));
            }
            match group {
                Group::Consumer(group) => {
                    actions.push(Action::RespondToJoin(ticket, group.classic_join(&join, cx, out)))
                }
                Group::Classic(group) => group.join(cx.clock, ticket, join, actions),
            }
        });
        ticket
    }

    pub(super) fn sync(&mut self, sync: Sync) -> Ticket {
        let ticket = self.ticket();
        self.event(|group, cx, _, actions| match group {
            Group::Consumer(group) => {
                actions.push(Action::RespondToSync(ticket, group.classic_sync(&sync, cx)))
            }
            Group::Classic(group) => group.sync(cx.clock, ticket, sync, actions),
        });
        ticket
    }

    pub(super) fn classic_heartbeat(&mut self, who: &Identity) -> Result<(), GroupError> {
        self.event(|group, cx, _, _| match group {
            Group::Consumer(group) => group.classic_heartbeat(who, cx),
            Group::Classic(group) => group.heartbeat(cx.clock, who),
        })
    }

    pub(super) fn leave(&mut self, who: Identity) {
        self.event(|group, cx, out, actions| match group {
            Group::Consumer(group) => drop(group.leave(&[who], cx, out)),
            Group::Classic(group) => drop(group.leave(cx.clock, &who, actions)),
        });
    }

    pub(super) fn pass(&mut self, by: Duration) {
        self.env.now = self.env.now.after(by);
        self.event(|group, cx, out, actions| match group {
            Group::Consumer(group) => group.tick(cx, out),
            Group::Classic(group) => group.tick(cx.clock, actions),
        });
    }

    pub(super) fn resolve(&mut self) {
        let (Group::Consumer(group), mut out) = (&mut self.group, Output::default()) else { return };
        let Some(regexes) = group.take_regex_request() else { return };
        let results = regexes.iter().map(|regex| (regex.clone(), matching(regex, &TOPICS, &self.env.topics)));
        group.resolve_regexes(results.collect(), &self.env.cx(), &mut out);
        self.log.append(&out.records);
    }

    pub(super) fn has_member(&self, id: &StrBytes) -> bool {
        match &self.group {
            Group::Consumer(group) => group.members.contains_key(id),
            Group::Classic(group) => group.describe().members.iter().any(|member| member.member_id == *id),
        }
    }

    /// Asserts that the log replays to the live group, and has no records of the other kind of group.
    pub(super) fn check_log(&self) {
        match (&self.group, self.log.consumer_group(&self.env.cx())) {
            (Group::Consumer(live), loaded) => {
                assert_same(live, &loaded.unwrap_or_else(ConsumerGroup::new));
                assert_eq!(self.log.classic_group(), None);
            }
            (Group::Classic(_), loaded) => {
                assert!(loaded.is_none(), "a classic group has records of a consumer group")
            }
        }
    }

    pub(super) fn load(&mut self) {
        let cx = self.env.cx();
        self.group = match self.log.consumer_group(&cx) {
            Some(group) => Group::Consumer(Box::new(group)),
            None => Group::Classic(Box::new(classic::Group::loaded(
                CLASSIC_LIMITS,
                self.log.classic_group(),
                cx.clock,
            ))),
        };
    }
}
