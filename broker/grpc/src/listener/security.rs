//! The `Security` service: users, ACLs and quotas.

use super::{Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_access::{Acl, AclFilter, Operation, QuotaKey, QuotaValue, UnknownName};
use cairn_metadata::SecurityChange;
use cairn_proto::{
    access,
    v1::{self, security_server::Security},
};
use cairn_service::{
    Context,
    admin::security::{ChangeMode, Notes, SecurityError},
};
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

type Reply<T> = Result<Response<T>, Status>;

grpc_service! {
    impl Security for Services {
        fn list_users(v1::ListUsersRequest) -> v1::ListUsersResponse;
        fn set_password(v1::SetPasswordRequest) -> v1::SecurityResponse;
        fn delete_user(v1::DeleteUserRequest) -> v1::SecurityResponse;
        fn list_acls(v1::AclFilter) -> v1::AclsResponse;
        fn create_acls(v1::CreateAclsRequest) -> v1::SecurityResponse;
        fn delete_acls(v1::AclFilter) -> v1::AclsResponse;
        fn set_acl_mode(v1::SetAclModeRequest) -> v1::SecurityResponse;
        fn list_quotas(v1::ListQuotasRequest) -> v1::ListQuotasResponse;
        fn alter_quotas(v1::AlterQuotasRequest) -> v1::SecurityResponse;
    }
}

impl Services {
    async fn list_users(&self, request: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersResponse> {
        let mut response = v1::ListUsersResponse::default();
        match self.broker.admin().describe_security(&self.call_context(&request), Operation::Describe) {
            Ok(state) => response.users.extend(state.users.iter().map(|(name, user)| v1::UserSummary {
                name: name.clone(),
                mechanisms:
                    user.credentials.iter().map(|credential| credential.mechanism.to_string()).collect(),
                is_super_user: self.broker.security().is_super_user(&state, &format!("User:{name}")),
            })),
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    async fn set_password(&self, request: Request<v1::SetPasswordRequest>) -> Reply<v1::SecurityResponse> {
        let context = self.call_context(&request);
        let v1::SetPasswordRequest { name, password, is_new } = request.into_inner();
        Ok(outcome(self.broker.admin().set_password(&context, name, password, is_new).await))
    }

    async fn delete_user(&self, request: Request<v1::DeleteUserRequest>) -> Reply<v1::SecurityResponse> {
        let context = self.call_context(&request);
        let mode = change_mode(&request);
        Ok(outcome(self.broker.admin().delete_user(&context, request.into_inner().name, mode).await))
    }

    async fn list_acls(&self, request: Request<v1::AclFilter>) -> Reply<v1::AclsResponse> {
        let state = self
            .broker
            .admin()
            .describe_security(&self.call_context(&request), Operation::Describe)
            .map_err(SecurityError::from);
        Ok(self.acls(state.and_then(|state| {
            let filter = AclFilter::try_from(request.into_inner())?;
            Ok((state.acls.select(&filter).into_iter().cloned().collect(), Notes::new()))
        })))
    }

    async fn create_acls(&self, request: Request<v1::CreateAclsRequest>) -> Reply<v1::SecurityResponse> {
        let context = self.call_context(&request);
        let mode = change_mode(&request);
        let acls: Result<_, UnknownName> = request.into_inner().acls.into_iter().map(Acl::try_from).collect();
        Ok(self.change(&context, acls.map(SecurityChange::CreateAcls).map_err(Into::into), mode).await)
    }

    async fn delete_acls(&self, request: Request<v1::AclFilter>) -> Reply<v1::AclsResponse> {
        let context = self.call_context(&request);
        let mode = change_mode(&request);
        let deleted = async {
            let (acls, notes) =
                self.broker.admin().delete_acls(&context, &[request.into_inner().try_into()?], mode).await?;
            Ok((acls.concat(), notes))
        };
        Ok(self.acls(deleted.await))
    }

    async fn set_acl_mode(&self, request: Request<v1::SetAclModeRequest>) -> Reply<v1::SecurityResponse> {
        let change = request.get_ref().mode.parse().map(SecurityChange::SetAclMode).map_err(Into::into);
        Ok(self.change(&self.call_context(&request), change, ChangeMode::Guarded).await)
    }

    async fn list_quotas(&self, request: Request<v1::ListQuotasRequest>) -> Reply<v1::ListQuotasResponse> {
        let mut response = v1::ListQuotasResponse::default();
        match self.broker.admin().describe_security(&self.call_context(&request), Operation::DescribeConfigs)
        {
            Ok(state) => response.quotas.extend(state.quotas.0.iter().map(|(entity, values)| v1::Quota {
                entity: access::entity_parts(entity),
                values: values.iter().map(|(key, value)| (key.to_string(), value.get())).collect(),
            })),
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    async fn alter_quotas(&self, request: Request<v1::AlterQuotasRequest>) -> Reply<v1::SecurityResponse> {
        Ok(self
            .change(&self.call_context(&request), quota_change(request.into_inner()), ChangeMode::Guarded)
            .await)
    }
}

impl Services {
    async fn change(
        &self,
        context: &Context,
        change: Result<SecurityChange, SecurityError>,
        mode: ChangeMode,
    ) -> Response<v1::SecurityResponse> {
        outcome(async { self.broker.admin().alter_security(context, change?, mode).await }.await)
    }

    fn acls(&self, acls: Result<(Vec<Acl>, Notes), SecurityError>) -> Response<v1::AclsResponse> {
        let mut response = v1::AclsResponse::default();
        match acls {
            Ok((acls, notes)) => {
                response.message = notes.join("\n");
                response.acls = acls.into_iter().map(Into::into).collect();
                response.mode = self.broker.security().state().acl_mode.to_string();
            }
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Response::new(response)
    }
}

fn change_mode<T>(request: &Request<T>) -> ChangeMode {
    let is_forced = request.metadata().get(access::FORCE_HEADER).is_some_and(|value| value == "true");
    if is_forced { ChangeMode::Forced } else { ChangeMode::Guarded }
}

fn outcome(result: Result<Notes, SecurityError>) -> Response<v1::SecurityResponse> {
    let (error, message) = result.map_or_else(
        |error| error.code_and_message(),
        |notes| (v1::ErrorCode::None.into(), notes.join("\n")),
    );
    Response::new(v1::SecurityResponse { error, message })
}

pub(super) fn quota_change(request: v1::AlterQuotasRequest) -> Result<SecurityChange, SecurityError> {
    let entity = access::entity(request.entity).map_err(SecurityError::Invalid)?;
    let mut values = BTreeMap::new();
    for key in request.remove {
        values.insert(key.parse::<QuotaKey>()?, None);
    }
    for (key, value) in request.set {
        values.insert(key.parse()?, Some(QuotaValue::new(value).map_err(SecurityError::Invalid)?));
    }
    Ok(SecurityChange::AlterQuotas { entity, values })
}
