//! Warns if a returning class is the default, and another one too. Kubernetes gives a claim without a class the default one
//! that is newest at that moment. So in a rebuilt cluster, a claim that comes before Quoin's class starts empty.

use super::record::site_of;
use crate::Operator;
use crate::api::{REPEAT_EVENT_AFTER, Reason};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Resource, ResourceExt};
use quoin_os::clock;
use quoin_types::Moment;

const DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

pub(super) async fn check(operator: &Operator<'_>, classes: &[StorageClass], warned: &mut Option<Moment>) {
    let is_default = |class: &&StorageClass| {
        DEFAULT.iter().any(|key| class.annotations().get(*key).is_some_and(|value| value == "true"))
    };
    let (returning, others): (Vec<_>, Vec<_>) =
        classes.iter().filter(is_default).partition(|class| site_of(class).is_some());
    let Some((own, other)) = returning.first().zip(others.first()) else { return };
    if warned.is_none_or(|at| clock::now().since(at) >= REPEAT_EVENT_AFTER) {
        let message = format!(
            "The class {} is a default class too. After a rebuild, claims without a class may get that one, and start empty. \
             Give your claims `storageClassName: {}`",
            other.name_any(),
            own.name_any()
        );
        operator
            .kubernetes
            .event(own.object_ref(&()), Reason::Warning("AnotherDefaultClass"), &message)
            .await;
        *warned = Some(clock::now());
    }
}
