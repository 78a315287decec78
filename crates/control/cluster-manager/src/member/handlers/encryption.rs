//! Gets the data keys of new volumes from gateways, has them wrapped anew, and finds out who can unwrap them.

use super::lookup::{changed_volume, no_gateway, referred_to};
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Until};
use crate::live::{KeyWish, Wrapping};
use quoin_api::v1;
use quoin_cluster::commands::{Rewrap, key_of};
use quoin_cluster::{Refusal, Volume};
use quoin_types::{GatewayId, KeyId, KeyName, WrappedKey};

pub(crate) fn rewrap(request: &v1::RewrapVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let name = key_name(&request.key)?;
    if request.volume.is_none() {
        return Ok(Step::Answer(v1::Volume::default()));
    }
    let plan = |cx: &mut Context<'_>| {
        let volume = referred_to(cx.state, request.volume.as_ref())?;
        let existing = Some(key_of(volume)?.clone());
        let wish = KeyWish { volume: volume.name.clone(), name, existing, keeps_data_key: true, only: None };
        let command = |key| Step::propose(Rewrap { volume: volume.id, key });
        Ok(wrap(&wish, cx)?.map_or(Step::Wait(Until::Decidable), command))
    };
    cx.change(plan, changed_volume)
}

/// The request with the data key that the new volume gets in `wrapped_key`, unless it gets none, or that of its source.
/// `None` while gateways are being asked.
pub(super) fn with_key(
    request: &v1::CreateVolumeRequest,
    from: Option<&Volume>,
    cx: &mut Context<'_>,
) -> Result<Option<v1::CreateVolumeRequest>, Refused> {
    let existing = from.and_then(|from| from.settings.wrapped_key.clone());
    let mut request = request.clone();
    if request.encrypt.is_empty() {
        return Ok(Some(request));
    }
    if !request.wrapped_key.is_empty() {
        return Err(Refused::invalid("the request names a key, and also brings a wrapped one"));
    }
    let name = key_name(&request.encrypt)?;
    // A request that will be refused anyway must not call a key service.
    quoin_cluster::rules::check_volume_name(&request.name)?;
    if cx.state.volume_named(&request.name).is_some() {
        return Err(Refusal::VolumeExists(request.name).into());
    }
    let wish = KeyWish { volume: request.name.clone(), name, existing, keeps_data_key: false, only: None };
    let Some(key) = wrap(&wish, cx)? else { return Ok(None) };
    request.wrapped_key = key.to_bytes();
    Ok(Some(request))
}

/// Rule K2: refuses unless this gateway can open the volume. `false` while it is being asked.
pub(super) fn check_has_keys(
    volume: &Volume,
    gateway: &GatewayId,
    cx: &mut Context<'_>,
) -> Result<bool, Refused> {
    let Some(own) = &volume.settings.wrapped_key else { return Ok(true) };
    // The answer is thrown away. It shows the id of the volume's key, and that the source's key works, if one is needed.
    let wish = KeyWish {
        volume: volume.name.clone(),
        name: own.name().clone(),
        existing: volume.wrapped_keys().last().cloned(),
        keeps_data_key: true,
        only: Some(gateway.clone()),
    };
    Ok(wrap(&wish, cx)?.is_some())
}

/// The first of these forms of a data key that a gateway can unwrap, for a volume that is about to get it. There must be
/// at least one. `None` while gateways are being asked.
pub(super) fn first_unwrappable(
    keys: &[WrappedKey],
    volume: &str,
    cx: &mut Context<'_>,
) -> Result<Option<WrappedKey>, Refused> {
    let wish = |key: &WrappedKey| {
        let (volume, name, existing) = (volume.to_owned(), key.name().clone(), Some(key.clone()));
        (KeyWish { volume, name, existing, keeps_data_key: true, only: None }, known_id(key.name(), cx))
    };
    let wishes: Vec<_> = keys.iter().map(wish).collect();
    let (index, wrapping) = cx.live.wrap_any_key(&wishes, cx.request_id);
    let wrapped = outcome(&wishes[index].0, wrapping, cx).map_err(|mut refused| {
        let others = Vec::from_iter(keys[index + 1..].iter().map(|key| format!("`{}`", key.name())));
        if !others.is_empty() {
            refused.hint = format!("key {} would also do; {}", others.join(" or "), refused.hint);
        }
        refused
    })?;
    Ok(wrapped.map(|_| keys[index].clone()))
}

/// Rule K5: the key that volumes know under this name.
fn known_id(name: &KeyName, cx: &Context<'_>) -> Option<KeyId> {
    cx.state.wrapped_by(name).next().map(|(_, key)| key.key_id())
}

fn key_name(text: &str) -> Result<KeyName, Refused> {
    text.parse::<KeyName>().map_err(|error| Refused::invalid(&error.to_string()))
}

/// `None` while it is worth waiting.
fn wrap(wish: &KeyWish, cx: &mut Context<'_>) -> Result<Option<WrappedKey>, Refused> {
    let key_id = known_id(&wish.name, cx);
    let wrapping = cx.live.wrap_key(wish, key_id, cx.request_id);
    outcome(wish, wrapping, cx)
}

fn outcome(wish: &KeyWish, wrapping: Wrapping, cx: &Context<'_>) -> Result<Option<WrappedKey>, Refused> {
    match wrapping {
        Wrapping::Done(key) => Ok(Some(key)),
        Wrapping::Pending if cx.has_time_for(TIME_TO_ANSWER) => Ok(None),
        Wrapping::Pending => {
            let message = format!("no gateway has fetched key `{}` yet", wish.name);
            Err(Refused::precondition("key_pending", message, "try again; their `key_command` may be slow"))
        }
        Wrapping::Failed(errors) => Err(no_gateway_has(wish, &errors)),
    }
}

fn no_gateway_has(wish: &KeyWish, errors: &[(GatewayId, String)]) -> Refused {
    let Some(((gateway, error), others)) = errors.split_first() else {
        return no_gateway();
    };
    let keys = match wish.existing.as_ref().map(WrappedKey::name).filter(|name| **name != wish.name) {
        Some(existing) => format!("both of the keys `{existing}` and `{}`", wish.name),
        None => format!("key `{}`", wish.name),
    };
    let others = if others.is_empty() { "" } else { "; the logs of the others have their reasons" };
    let message = match wish.only {
        Some(_) => format!("gateway {gateway} cannot use {keys}: {error}"),
        None => format!("no gateway can use {keys}. Gateway {gateway} says: {error}{others}"),
    };
    let hint = "a key is a file from `quoin key generate` in a gateway's `keys_dir`, or is printed by its `key_command`";
    Refused::precondition("key_unavailable", message, hint)
}
