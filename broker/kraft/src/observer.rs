//! Follows the metadata log as an observer of the quorum (KIP-595), and hands each new image to the
//! publisher. Runs on the controller shard.
//!
//! ```text
//! source (which controller, retries) -> wire (Fetch, FetchSnapshot) -> state (what is committed) -> loader -> publish
//! ```
//!
//! Invariants: nothing is published before the quorum's high watermark has been reached once (KAFKA-14857). The offset in `Progress`
//! moves only when its image is published. Fetches carry no replica id, so that they never count towards the high watermark.

mod progress;
mod source;
mod state;
#[cfg(test)]
mod tests;
mod wire;

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::topic_key;
use thalweg_engine_core::reactor::Io;
use thalweg_lifecycle::FatalError;
use thalweg_metadata::{MetadataDelta, MetadataImage, Topic};
use thalweg_runtime::{InTurns, first_of};

use crate::loader::{Loader, Voter};
use crate::member::Member;
use crate::quorum::Quorum;
pub(crate) use progress::Progress;
use source::Source;
use state::{Observer, ObserverError, Request};

/// Runs until the log cannot be followed any further. `publish` must make the image the current one.
pub(crate) async fn run(
    member: &Rc<Member>,
    progress: &Progress,
    publish: impl AsyncFnMut(MetadataImage, MetadataDelta),
) -> FatalError {
    let mut fatal = FatalError::new("");
    let following = async {
        let Err(error) = follow(member, progress, publish).await;
        fatal = unusable(error);
    };
    first_of(following, probe(member, progress)).await;
    fatal
}

/// The image at the quorum's high watermark, read without a registration. Waits for the controllers.
pub(crate) async fn read_once(
    quorum: &Rc<Quorum>,
    empty: &MetadataImage,
) -> Result<MetadataImage, FatalError> {
    let mut observer = Observer::new(Loader::new(empty));
    let mut source = Source::new(quorum, "preflight").with_warnings();
    loop {
        advance(&mut observer, &mut source, None).await.map_err(unusable)?;
        if observer.is_at_high_watermark()
            && let Some((image, _)) = observer.loader.take(empty).map_err(unusable)?
        {
            return Ok(image);
        }
    }
}

fn unusable(error: impl Into<ObserverError>) -> FatalError {
    FatalError::new(format!("Cannot follow the metadata log: {}", error.into()))
        .with_event(Some("metadata_log_unusable"))
}

async fn follow(
    member: &Member,
    progress: &Progress,
    mut publish: impl AsyncFnMut(MetadataImage, MetadataDelta),
) -> Result<std::convert::Infallible, ObserverError> {
    let mut observer = Observer::new(Loader::new(&member.metadata.image()));
    let mut source = Source::new(&member.quorum, "metadata").with_warnings();
    loop {
        advance(&mut observer, &mut source, Some(&member.io)).await?;
        progress.set_position(observer.applied());
        if let Some(voters) = observer.loader.take_voters() {
            set_voters(member, voters);
        }
        if !progress.is_caught_up() && !observer.is_at_high_watermark() {
            continue;
        }
        if let Some((image, delta)) = next_image(member, &mut observer.loader).await? {
            // A change of the brokers' defaults configures every topic.
            let changed =
                delta.created.iter().chain(&delta.configured).filter_map(|id| image.topic_by_id(*id));
            let topics =
                changed.filter_in_turns(&member.io, |topic| topic.config.stored().next().is_some()).await;
            warn_of_unusable_settings(&image, &topics, delta.is_broker_configured);
            warn_of_limited_settings(&topics);
            publish(image, delta).await;
        }
        progress.set_published(observer.loader.offset());
    }
}

/// Sends one request and applies its response. Returns only fatal errors; after any other, the next request
/// goes to another controller. It yields to the other tasks of `shard`.
async fn advance(
    observer: &mut Observer,
    source: &mut Source,
    shard: Option<&Io>,
) -> Result<(), ObserverError> {
    let outcome: Result<_, String> = async {
        Ok(match observer.request() {
            Request::Fetch(fetch) => observer.fetched(&source.fetch(&fetch).await?, &shard).await,
            Request::Snapshot(part) => {
                observer.downloaded(&source.fetch_snapshot(&part).await?, &shard).await
            }
        })
    }
    .await;
    let reason = match outcome {
        Ok(Ok(())) => {
            source.succeeded();
            return Ok(());
        }
        Ok(Err(ObserverError::Response(reason))) | Err(reason) => reason,
        Ok(Err(fatal)) => return Err(fatal),
    };
    observer.abandon_snapshot();
    source.failed(&reason).await;
    Ok(())
}

async fn next_image(
    member: &Member,
    loader: &mut Loader,
) -> Result<Option<(MetadataImage, MetadataDelta)>, ObserverError> {
    if let (Some(settings), Some(host)) = (loader.unresolved_broker_settings().cloned(), member.host()) {
        host.read_providers(settings).await;
    }
    loader.resolve_in_turns(&member.io).await;
    Ok(loader.take(&member.metadata.image())?)
}

fn set_voters(member: &Member, voters: Vec<Voter>) {
    let address = |mut voter: Voter| Some((voter.id, voter.endpoints.remove(&member.kraft.listener)?));
    member.quorum.set_voters(voters.into_iter().filter_map(address).collect());
}

/// Fetches the high watermark for the callers of [`Progress::catch_up`]. It uses its own connection, because
/// the observer's fetch may be waiting in a long poll.
async fn probe(member: &Member, progress: &Progress) {
    let mut source = Source::new(&member.quorum, "high watermark");
    loop {
        let (ticket, fetch) = progress.next_probe().await;
        match source.fetch(&fetch).await {
            Ok(response) if response.high_watermark >= 0 => {
                source.succeeded();
                progress.set_probed(ticket, response.high_watermark);
            }
            Ok(_) => source.pause().await,
            Err(reason) => source.failed(&reason).await,
        }
    }
}

/// Warns of a topic setting that this broker supports only with limits, at most once per image. This cannot
/// happen at topic creation, because only the controller sees that request.
fn warn_of_limited_settings(topics: &[&Arc<Topic>]) {
    let first = topics.iter().find_map(|topic| {
        let warning = topic.config.stored().find_map(|(name, text)| topic_key(name)?.limit_warning(text));
        Some((&topic.name, warning?))
    });
    if let Some((topic, warning)) = first {
        tracing::warn!(topic, event = "config_warning", "{warning}");
    }
}

/// Warns of unusable settings, in one line per image. Values are not logged, because they may be secrets.
fn warn_of_unusable_settings(image: &MetadataImage, topics: &[&Arc<Topic>], is_broker_configured: bool) {
    let of_topics = topics
        .iter()
        .flat_map(|topic| topic.config.unusable.keys().map(|key| format!("{key} of topic {}", topic.name)));
    let unusable = &image.config.unusable;
    let of_broker = unusable.broker.keys().chain(unusable.cluster.keys()).filter(|_| is_broker_configured);
    let mut settings = of_broker.map(|key| format!("{key} of the broker")).chain(of_topics);
    let Some(first) = settings.next() else { return };
    let others = match settings.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    tracing::warn!(
        event = "stored_setting_unusable",
        "Ignoring the stored setting {}{others}: this version does not know the key or accept its value. A topic whose retention \
         or cleanup setting is affected keeps all its records.",
        first.escape_debug()
    );
}
