//! The options that every command accepts.

use crate::support::{
    credentials::CredentialArgs,
    failure::Failure,
    output::{Output, OutputFormat},
    values::DurationArg,
};
use clap::{Args, parser::ValueSource};

/// The global options, with what is needed to apply a profile to them.
#[derive(Debug, Args)]
pub(crate) struct CommonOptions {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    /// Saved profile that supplies the options which no flag or environment variable sets; an empty name selects none
    /// [default: the current profile]
    #[arg(long, global = true, help_heading = "Global options", value_name = "NAME", env = "CAIRN_PROFILE")]
    pub(crate) profile: Option<String>,
    /// Whether the brokers come from a flag, the environment or the default. A profile replaces only the default.
    #[arg(skip)]
    pub(crate) broker_source: Option<ValueSource>,
}

/// Options that every command accepts.
#[derive(Clone, Debug, Args)]
pub(crate) struct GlobalArgs {
    /// Comma-separated gRPC addresses of brokers; one is enough to discover the rest of the cluster. The port defaults to 9095
    #[arg(
        short,
        long,
        visible_aliases = ["brokers", "bootstrap-server"],
        alias = "bootstrap-servers",
        global = true,
        help_heading = "Global options",
        value_name = "HOST:PORT",
        env = "CAIRN_BROKER",
        value_delimiter = ',',
        default_value = "127.0.0.1:9095",
        value_parser = crate::support::values::address
    )]
    pub(crate) broker: Vec<String>,
    /// Output format for results and errors
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_enum,
        ignore_case = true,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: OutputFormat,
    /// Timeout for establishing a TCP connection [default: 3s]
    #[arg(long, global = true, help_heading = "Global options", value_name = "DURATION")]
    pub(crate) connect_timeout: Option<DurationArg>,
    /// Reconnect after receiving nothing from a broker for this long [default: 2.5 seconds, more on links with a long round trip]
    #[arg(long, global = true, help_heading = "Global options", value_name = "DURATION")]
    pub(crate) silence_timeout: Option<DurationArg>,
    /// Timeout for each request [default: 30s]
    #[arg(long, global = true, help_heading = "Global options", value_name = "DURATION")]
    pub(crate) request_timeout: Option<DurationArg>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
    /// The contents of the files that `credentials` names.
    #[arg(skip)]
    pub(crate) security: cairn_client::Security,
    /// Why the password in `security` may be wrong.
    #[arg(skip)]
    pub(crate) login_warning: Option<String>,
    /// Replaces the doctor's threshold for a long transaction. Only tests set it.
    #[arg(skip)]
    pub(crate) long_transaction_ms: Option<u64>,
}

impl GlobalArgs {
    /// Sets `security` from `credentials`, and prints any warning about the password.
    pub(crate) fn load_credentials(&mut self) -> Result<(), Failure> {
        (self.security, self.login_warning) = self.credentials.load()?;
        if let Some(warning) = &self.login_warning {
            Output::new(self.output).print_note(&format!("warning: {warning}"));
        }
        Ok(())
    }
}
