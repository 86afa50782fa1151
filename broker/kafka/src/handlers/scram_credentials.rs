//! `DescribeUserScramCredentials` and `AlterUserScramCredentials`. All changes of one user succeed or fail together.
//!
//! Adding or deleting a mechanism keeps the user's other verifier. Replacing a verifier removes the other one, which would
//! otherwise keep the old password working: users that Cairn creates have both, and the broker cannot tell whether two verifiers
//! belong to one password. Setting the stored verifier again, as a retry does, replaces nothing.

use super::{Call, acls::outcome_fields};
use crate::error_code::{ApiError, api_error};
use cairn_access::{Mechanism, Operation, check_name};
use cairn_metadata::{SecurityChange, SecurityState, User};
use cairn_proto::kafka::{
    ErrorCode,
    scram_credentials::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlteredUser, CredentialInfo,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, DescribedUser,
        ScramCredentialUpsertion,
    },
};
use cairn_security::scram;
use cairn_service::admin::{batches::CONCURRENT_CHANGES, security::ChangeMode};
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn describe(
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let state = match call
        .shared
        .broker
        .admin()
        .describe_security(&call.context, Operation::Describe)
        .map_err(api_error)
    {
        Ok(state) => state,
        Err((error_code, message)) => {
            return DescribeUserScramCredentialsResponse {
                error_code,
                error_message: Some(message),
                ..Default::default()
            };
        }
    };
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    request.users.into_iter().flatten().for_each(|user| *counts.entry(user.name).or_default() += 1);
    if counts.is_empty() {
        counts = state.users.keys().map(|name| (name.clone(), 1)).collect();
    }
    let results = counts.into_iter().map(|(name, count)| {
        let (error_code, message) = match state.users.get(&name) {
            _ if count > 1 => (ErrorCode::DUPLICATE_RESOURCE, "the request names the user twice"),
            None => (ErrorCode::RESOURCE_NOT_FOUND, "there is no such user"),
            Some(user) => {
                return DescribedUser {
                    name,
                    credential_infos: credential_infos(user),
                    ..Default::default()
                };
            }
        };
        DescribedUser { name, error_code, error_message: Some(message.into()), ..Default::default() }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn credential_infos(user: &User) -> Vec<CredentialInfo> {
    let infos = user.credentials.iter().map(|credential| CredentialInfo {
        mechanism: credential.mechanism.code(),
        iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
    });
    infos.collect()
}

/// One user's changes: a mechanism's code with its new verifier, or with `None` to delete it.
type Changes = Vec<(i8, Option<ScramCredentialUpsertion>)>;

pub(super) async fn alter(
    call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let broker = &call.shared.broker;
    let mut by_user = BTreeMap::<String, Changes>::new();
    request
        .deletions
        .into_iter()
        .for_each(|deletion| by_user.entry(deletion.name).or_default().push((deletion.mechanism, None)));
    request
        .upsertions
        .into_iter()
        .for_each(|new| by_user.entry(new.name.clone()).or_default().push((new.mechanism, Some(new))));
    let state = broker.admin().describe_security(&call.context, Operation::Alter);
    let state = &state
        .and_then(|state| broker.admission().check_item_count(by_user.len()).map(|()| state))
        .map_err(api_error);
    let alter_one = |(name, changes): (String, Changes)| async move {
        let outcome = async {
            let change = parse_change(&*state.clone()?, &name, changes)?;
            broker.admin().alter_security(&call.context, change, ChangeMode::Guarded).await.map_err(api_error)
        };
        let (error_code, error_message) = outcome_fields(outcome.await);
        AlteredUser { name, error_code, error_message }
    };
    let results = stream::iter(by_user).map(alter_one).buffered(CONCURRENT_CHANGES).collect().await;
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}

fn parse_change(state: &SecurityState, name: &str, changes: Changes) -> Result<SecurityChange, ApiError> {
    let unacceptable = |problem| (ErrorCode::UNACCEPTABLE_CREDENTIAL, problem);
    check_name("a user name", name).map_err(unacceptable)?;
    let stored = state.users.get(name).map_or(&[][..], |user| user.credentials.as_slice());
    let is_stored = |mechanism: Mechanism| stored.iter().any(|credential| credential.mechanism == mechanism);
    let mut set = Vec::new();
    let mut seen = BTreeSet::new();
    let mut remove = Vec::new();
    let mut is_replacement = false;
    for (code, new) in changes {
        let mechanism = Mechanism::from_code(code)
            .ok_or_else(|| (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "unknown mechanism".into()))?;
        if !seen.insert(mechanism) {
            return Err((
                ErrorCode::DUPLICATE_RESOURCE,
                format!("the request changes the user's {mechanism} credential twice"),
            ));
        }
        match new {
            Some(new) => {
                let credential = scram::credential(
                    mechanism,
                    u32::try_from(new.iterations).unwrap_or(0),
                    new.salt.0.into(),
                    &new.salted_password.0,
                );
                credential.check().map_err(unacceptable)?;
                is_replacement |= is_stored(mechanism) && !stored.contains(&credential);
                set.push(credential);
            }
            None if is_stored(mechanism) => remove.push(mechanism),
            None => {
                return Err((
                    ErrorCode::RESOURCE_NOT_FOUND,
                    format!("the user has no {mechanism} credential"),
                ));
            }
        }
    }
    if is_replacement {
        remove = Mechanism::ALL.to_vec();
    }
    Ok(SecurityChange::AlterUser { name: name.to_owned(), set, remove })
}
