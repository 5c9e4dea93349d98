//! Test support: this control plane for a simulated broker, whose directories are not on this machine.

use std::sync::LazyLock;

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::{ControlPlaneFactory, Identity, Origin};
use thalweg_metadata::MetadataImage;
use thalweg_protocol::batch::BatchHeaderWalker;

use crate::factory::KraftFactory;
use crate::loader::Loader;

/// The factory of a broker that always restarts on the same directories. Without TLS and SASL it uses no file and no thread.
///
/// # Panics
/// If `config` does not name the controllers.
pub fn factory(config: &BrokerConfig, identity: &Identity) -> Box<dyn ControlPlaneFactory> {
    match KraftFactory::with_origin(config, identity, Some(Origin::default())) {
        Ok(factory) => Box::new(factory),
        Err(error) => panic!("{error}"),
    }
}

/// Replays a metadata log as if all of it were committed, ignoring checksums, and takes an image after each
/// batch. Returns the last image before the end of the log or the first error.
pub fn load(log: &[u8]) -> MetadataImage {
    static EMPTY: LazyLock<MetadataImage> = LazyLock::new(|| MetadataImage::sample(1, &[]));
    let mut image = EMPTY.clone();
    let mut loader = Loader::new(&image);
    let mut batches = BatchHeaderWalker::headers(log);
    while let Some(Ok((_, batch))) = batches.next_view() {
        let Ok(next) = loader.apply(&batch).and_then(|()| loader.take(&image)) else { break };
        image = next.map_or(image, |(next, _)| next);
    }
    image
}
