//! SaslAuthenticate (key 36), versions 0 to 2: one step of SASL authentication.
//!
//! A failure is reported after `connection.failed.authentication.delay.ms` and closes the connection. On a listener
//! without SASL, or after a successful authentication, the error is ILLEGAL_SASL_STATE. Without a preceding
//! SaslHandshake the connection is closed, as in Kafka.

use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::{Mechanism, SaslSettings};
use thalweg_metadata::MetadataImage;

use super::{
    Api, AuthenticationServices, Client, Frame, Handler, HandlerFuture, Reply, Request, RequestError,
};
use crate::security::{
    self, Authenticator, Denied, KeyRing, LoginFailure, Refusal, Step, StoredSecret, TokenIdentity, scram,
};

pub(crate) static API: Api = Api {
    key: 36,
    name: "SaslAuthenticate",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Authentication(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AuthenticationServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: SaslAuthenticateRequest = request.decode()?;
    let refused = |error: ResponseError, message: String| {
        let response = SaslAuthenticateResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)));
        request.reply(&response)
    };
    let security = request.client.listener.security();
    let sasl = security.settings.sasl.as_ref();
    let taken = match sasl {
        Some(sasl) => {
            take(&services, &request.client, sasl, &requested.auth_bytes).await.map(|taken| (sasl, taken))
        }
        None => None,
    };
    match taken {
        None if !request.client.session.is_established() => Err(RequestError::Unauthenticated(
            "received SaslAuthenticate without a preceding SaslHandshake".to_owned(),
        )),
        None => {
            let message = "SaslAuthenticate request received after successful authentication";
            refused(ResponseError::IllegalSaslState, message.to_owned())
        }
        Some((_, Ok(step))) => {
            let (result, limit) = match step {
                Step::Continue(result) => (result, None),
                Step::Done(result, limit) => (result, limit),
            };
            let mut response = SaslAuthenticateResponse::default().with_auth_bytes(result.into());
            if request.version > 0 {
                response.session_lifetime_ms = limit.map_or(0, millis);
            }
            request.reply(&response)
        }
        Some((sasl, Err(denied))) => {
            services.io.sleep(sasl.failure_delay).await;
            Ok(refused(ResponseError::SaslAuthenticationFailed, denied.to_string())?.then_close())
        }
    }
}

fn millis(limit: Duration) -> i64 {
    i64::try_from(limit.as_millis()).unwrap_or(i64::MAX)
}

async fn take(
    services: &AuthenticationServices,
    client: &Client,
    sasl: &SaslSettings,
    token: &[u8],
) -> Option<Result<Step, Denied>> {
    let step = || {
        let image = services.metadata.image();
        let security = client.listener.security();
        let keys = security.token_keys.as_deref();
        let authenticator = OnListener { services, client, image: &image, sasl, keys };
        let claim = client.session.claim(token);
        let taken = client.session.take(token, sasl, services.io.cached_now(), &authenticator);
        if let (Some(Err(denied)), Some((mechanism, user))) = (&taken, claim) {
            log_failure(services, client, mechanism.name(), &user, &denied.to_string());
        }
        taken
    };
    services.login_pace.run(&services.io, step).await
}

pub(super) fn log_failure(
    services: &AuthenticationServices,
    client: &Client,
    mechanism: &str,
    user: &str,
    reason: &str,
) {
    services.counters.failed_logins.add(1);
    let listener = &client.listener.name;
    LoginFailure { peer: client.peer, listener, mechanism, user, reason }.log(services.io.cached_now());
}

struct OnListener<'a> {
    services: &'a AuthenticationServices,
    client: &'a Client,
    image: &'a MetadataImage,
    sasl: &'a SaslSettings,
    keys: Option<&'a KeyRing>,
}

impl Authenticator for OnListener<'_> {
    fn credential(&self, mechanism: Mechanism, user: &str) -> Option<&str> {
        self.image.user_settings(user)?.get(mechanism.name()).map(String::as_str)
    }

    fn delegated(&self, mechanism: Mechanism, id: &str) -> Option<(scram::Credential, TokenIdentity)> {
        let config = self.services.config.delegation.as_ref()?;
        let token = self.image.tokens().get(id).filter(|token| !token.is_expired(self.now_ms()))?;
        // The stored principal has a type prefix.
        let user = token.record.owner.strip_prefix("User:")?.to_owned();
        let owner = TokenIdentity { user, until_ms: token.record.expiration_timestamp };
        Some((token.credential(&config.secret, mechanism).clone(), owner))
    }

    fn token(&self, message: &[u8]) -> Result<Result<TokenIdentity, Refusal>, Denied> {
        let rules = self.sasl.tokens.as_ref().ok_or(Denied::Credentials("OAUTHBEARER"))?;
        let validated = security::validate_token(message, rules, self.keys, self.now_ms())?;
        // Log the failure now, because the client may never send the message that ends the exchange.
        if let Err(Refusal { user, why, .. }) = &validated {
            log_failure(
                self.services,
                self.client,
                Mechanism::OAuthBearer.name(),
                user,
                &format!("Invalid token: {why}"),
            );
        }
        Ok(validated)
    }

    fn now_ms(&self) -> i64 {
        self.services.io.wall_clock_ms()
    }
}

/// Whether a session may still rest on this secret.
pub(crate) fn is_valid(services: &AuthenticationServices, secret: StoredSecret<'_>) -> bool {
    let image = services.metadata.image();
    match secret {
        StoredSecret::Password { mechanism, user, credential } => {
            let stored = image.user_settings(user).and_then(|settings| settings.get(mechanism.name()));
            stored.is_some_and(|stored| stored == credential)
        }
        StoredSecret::DelegationToken(id) => {
            image.tokens().get(id).is_some_and(|token| !token.is_expired(services.io.wall_clock_ms()))
        }
    }
}

/// Handles a raw SASL token without Kafka framing, and responds in the same form.
pub(crate) fn handle_bare_token(
    services: &Rc<AuthenticationServices>,
    client: &Rc<Client>,
    token: Bytes,
) -> HandlerFuture {
    let (services, client) = (Rc::clone(services), Rc::clone(client));
    Box::pin(async move {
        let security = client.listener.security();
        let sasl = security.settings.sasl.as_ref();
        let taken = match sasl {
            Some(sasl) => take(&services, &client, sasl, &token).await,
            None => None,
        };
        match taken {
            Some(Ok(Step::Continue(result) | Step::Done(result, _))) => {
                let mut frame = BytesMut::with_capacity(result.len() + 4);
                frame.put_u32(u32::try_from(result.len()).unwrap_or(0));
                frame.put_slice(&result);
                Ok(Reply::Frame(Frame::from(frame.freeze())))
            }
            denied => {
                services.io.sleep(sasl.map_or(Duration::ZERO, |sasl| sasl.failure_delay)).await;
                let why = denied.and_then(Result::err).map_or_else(String::new, |denied| denied.to_string());
                Err(RequestError::Unauthenticated(why))
            }
        }
    })
}
