//! Test support: this control plane for a simulated broker, whose directories are not on this machine.

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::{ControlPlaneFactory, Identity, Origin};

use crate::factory::KraftFactory;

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

/// Applies a metadata log as if all of it were committed, whatever its checksums say, and takes an image after each batch.
/// Returns the last image before the end of the log or its first fault.
pub fn load(log: &[u8]) -> thalweg_metadata::MetadataImage {
    let mut image = thalweg_metadata::MetadataImage::sample(1, &[]);
    let mut loader = crate::loader::Loader::new(&image);
    let mut batches = thalweg_protocol::batch::BatchHeaderWalker::headers(log);
    while let Some(Ok((_, batch))) = batches.next_view() {
        let Ok(next) = loader.apply(&batch).and_then(|()| loader.take(&image)) else { break };
        image = next.map_or(image, |(next, _)| next);
    }
    image
}
