//! The security directory of `cluster up --secure`.

use super::ports::Ports;
use crate::{
    commands::security::{self, ADMIN, Plan},
    support::{
        credentials::{self, CredentialArgs},
        failure::Failure,
    },
};
use cairn_client::{AclMode, Security};
use cairn_security::{rustls::ClientConfig, tls};
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

/// The most brokers that `cluster up` starts. Each gets a folder, so that a later run may start more of them.
const BROKERS_MAX: usize = 9;
const CA_FILE: &str = "clients/ca.pem";
const PASSWORD_FILE: &str = "clients/admin.password";

/// The files and the administrator's login of a secure cluster.
pub(crate) struct Secured {
    pub(super) directory: PathBuf,
    pub(super) admin: Security,
    pub(super) tls: ClientConfig,
}

impl Secured {
    /// Uses the security directory in `data`, and generates it on the first run.
    pub(super) fn open(data: &Path, ports: &Ports, brokers: u16) -> Result<Self, Failure> {
        let directory = Self::path(data);
        if !directory.exists() {
            let (kafka, grpc) = (1..=brokers).map(|number| (ports.kafka(number), ports.grpc(number))).unzip();
            let hosts = vec![vec!["localhost".into()]; BROKERS_MAX];
            security::write(
                &directory,
                &Plan { hosts, kafka, grpc, acl_mode: AclMode::Enforce, clients: Vec::new() },
            )?;
        }
        let ca = directory.join(CA_FILE);
        let password = directory.join(PASSWORD_FILE);
        let config = tls::client_config(&credentials::read(&ca)?)
            .map_err(|error| Failure::failed(format!("{}: {error}", ca.display())))?;
        let login = CredentialArgs {
            ca_file: Some(ca),
            username: Some(ADMIN.into()),
            password_file: Some(password),
            ..CredentialArgs::default()
        };
        Ok(Self { directory, admin: login.load()?.0, tls: config })
    }

    pub(super) fn path(data: &Path) -> PathBuf {
        data.join("security")
    }

    /// The environment variables with which a `cairn` command logs in as the administrator.
    pub(super) fn admin_variables(&self) -> [(&'static str, OsString); 3] {
        [
            ("CAIRN_CA_FILE", self.directory.join(CA_FILE).into()),
            ("CAIRN_USERNAME", ADMIN.into()),
            ("CAIRN_PASSWORD_FILE", self.directory.join(PASSWORD_FILE).into()),
        ]
    }

    pub(super) fn flag(&self, broker: u16) -> String {
        format!("--security-dir={}/broker-{broker}", self.directory.display())
    }
}
