//! SaslHandshake (key 17), versions 0 and 1: the client selects a SASL mechanism.
//!
//! After version 0 the client sends raw SASL tokens without Kafka framing, as clients before Kafka 1.0 do. A listener
//! without SASL returns ILLEGAL_SASL_STATE.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::Mechanism;

use super::k36_sasl_authenticate::log_failure;
use super::{Api, AuthenticationServices, Handler, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 17,
    name: "SaslHandshake",
    versions: (0, 1),
    flexible: i16::MAX,
    overlaps: false,
    handler: Handler::Authentication(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AuthenticationServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: SaslHandshakeRequest = request.decode()?;
    let result = |error: Option<ResponseError>, mechanisms: &[Mechanism]| {
        let names = mechanisms.iter().map(|mechanism| StrBytes::from_static_str(mechanism.name()));
        let response = SaslHandshakeResponse::default()
            .with_error_code(error.map_or(0, |error| error.code()))
            .with_mechanisms(names.collect());
        request.reply(&response)
    };
    let security = request.client.listener.security();
    let Some(sasl) = &security.settings.sasl else {
        return result(Some(ResponseError::IllegalSaslState), &[]);
    };
    match Mechanism::parse(&requested.mechanism).filter(|chosen| sasl.mechanisms.contains(chosen)) {
        None => {
            log_failure(
                &services,
                &request.client,
                &requested.mechanism,
                "",
                "Unsupported SASL mechanism; see sasl.enabled.mechanisms",
            );
            Ok(result(Some(ResponseError::UnsupportedSaslMechanism), &sasl.mechanisms)?.then_close())
        }
        Some(chosen) if request.client.session.choose(chosen, request.version == 0) => {
            result(None, &sasl.mechanisms)
        }
        Some(_) if request.client.session.is_established() => {
            result(Some(ResponseError::IllegalSaslState), &[])
        }
        Some(_) => Ok(result(Some(ResponseError::IllegalSaslState), &[])?.then_close()),
    }
}
