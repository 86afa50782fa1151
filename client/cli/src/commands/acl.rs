//! `cairn acl`: manages ACLs and the mode in which they apply.

use crate::support::{
    failure::Failure,
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{
    AccessChange, Acl, AclFilter, AclList, AclMode, Operation, Pattern, PatternType, Permission, ResourceType,
};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Printed at the end of `cairn acl --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn acl mode audit                                                       log what ACLs would deny
  cairn acl allow shop --operation write --topic orders                      a producer
  cairn acl allow billing --operation read --topic orders --group billing    a consumer
  cairn acl allow billing --operation all --topic billing- --prefixed        all of a team's topics
  cairn acl allow prometheus --operation describe --cluster                  metrics and status
  cairn acl deny '*' --operation all --topic '*' --host 10.9.0.0/16          a subnet
";

/// Subcommands of `acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Allow operations on resources
    Allow(RuleArgs),
    /// Deny operations on resources; a denial overrides every allowance
    Deny(RuleArgs),
    /// List the ACLs, or those of a principal or that cover a resource
    #[command(visible_alias = "ls")]
    List(FilterArgs),
    /// Delete the ACLs of a principal or of a resource
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        args: FilterArgs,
        /// Make the change even if it removes the last administrator
        #[arg(long)]
        force: bool,
    },
    /// Show or set whether ACLs apply
    Mode {
        /// off, audit (log what ACLs would deny, and allow it) or enforce
        mode: Option<AclMode>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Resources {
    /// A topic or a schema's subject, or '*' for all; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) topic: Vec<String>,
    /// A consumer group, or '*' for all; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Vec<String>,
    /// A transactional id, or '*' for all; may be repeated
    #[arg(long, value_name = "ID")]
    pub(crate) transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    pub(crate) cluster: bool,
    /// The names are prefixes
    #[arg(long)]
    pub(crate) prefixed: bool,
}

impl Resources {
    pub(crate) fn patterns(&self) -> Vec<Pattern> {
        let pattern_type = if self.prefixed { PatternType::Prefixed } else { PatternType::Literal };
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| Pattern::new(kind, name, pattern_type)));
        named.chain(self.cluster.then(Pattern::cluster)).collect()
    }
}

/// Arguments of `acl allow` and `acl deny`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("resource").required(true).multiple(true).args(["topic", "group", "transactional_id", "cluster"])))]
pub(crate) struct RuleArgs {
    /// User:NAME, User:* for everyone, or Group:NAME for a group in tokens; a plain name is a user
    #[arg(value_parser = principal)]
    principal: String,
    /// Comma-separated: read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write or all
    #[arg(long, required = true, value_delimiter = ',')]
    operation: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Only for clients that connect from this IP address, or from a subnet such as 10.0.0.0/8
    #[arg(long, value_name = "IP", default_value = "*")]
    host: String,
    /// Make the change even if it removes the last administrator
    #[arg(long)]
    force: bool,
}

/// Arguments of `acl list` and `acl delete`.
#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Only ACLs of this principal
    #[arg(value_parser = principal)]
    principal: Option<String>,
    /// Only ACLs for these comma-separated operations
    #[arg(long, value_delimiter = ',')]
    operation: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Only ACLs with exactly this address or subnet
    #[arg(long, value_name = "IP")]
    host: Option<String>,
    /// Only ACLs that allow, or that deny
    #[arg(long)]
    permission: Option<Permission>,
    /// Only ACLs that can never match, such as one for the topic 'pay*'
    #[arg(long)]
    unmatchable: bool,
}

impl FilterArgs {
    /// One filter for each combination of a resource and an operation.
    fn filters(&self, includes_covering: bool) -> Vec<AclFilter> {
        fn each_or_any<T>(values: Vec<T>) -> Vec<Option<T>> {
            if values.is_empty() { vec![None] } else { values.into_iter().map(Some).collect() }
        }
        let mut filters = Vec::new();
        for pattern in each_or_any(self.resources.patterns()) {
            for operation in each_or_any(self.operation.clone()) {
                let mut filter = AclFilter::default();
                filter.principal = self.principal.clone();
                filter.host = self.host.clone();
                filter.operation = operation;
                filter.permission = self.permission;
                filter.pattern_type = self.resources.prefixed.then_some(PatternType::Prefixed);
                if let Some(pattern) = &pattern {
                    filter.resource_type = Some(pattern.resource_type);
                    filter.name = Some(pattern.name.clone());
                    filter.includes_covering = includes_covering && !self.resources.prefixed;
                    filter.pattern_type = (!filter.includes_covering).then_some(pattern.pattern_type);
                }
                filters.push(filter);
            }
        }
        filters
    }

    /// Returns the selected ACLs, and the ACL mode.
    async fn list(&self, includes_covering: bool, session: &Session) -> Result<(Vec<Acl>, AclMode), Failure> {
        let admin = session.client.admin();
        let mut found = BTreeSet::new();
        let mut mode = AclMode::Enforce;
        for filter in self.filters(includes_covering) {
            let AclList { acls, mode: current, .. } = admin.list_acls(filter).await?;
            found.extend(acls.into_iter().filter(|acl| !self.unmatchable || acl.check_matchable().is_err()));
            mode = current;
        }
        Ok((found.into_iter().collect(), mode))
    }
}

/// The filter that selects only this ACL.
fn exact_filter(acl: Acl) -> AclFilter {
    let mut filter = AclFilter::default();
    filter.principal = Some(acl.principal);
    filter.host = Some(acl.host);
    filter.operation = Some(acl.operation);
    filter.permission = Some(acl.permission);
    filter.resource_type = Some(acl.pattern.resource_type);
    filter.pattern_type = Some(acl.pattern.pattern_type);
    filter.name = Some(acl.pattern.name);
    filter
}

#[expect(clippy::unnecessary_wraps, reason = "clap's value parsers return a result")]
pub(crate) fn principal(text: &str) -> Result<String, String> {
    Ok(match text.split_once(':') {
        Some((prefix, name)) if prefix.eq_ignore_ascii_case("user") => format!("User:{name}"),
        Some((prefix, name)) if prefix.eq_ignore_ascii_case("group") => format!("Group:{name}"),
        _ => format!("User:{text}"),
    })
}

/// Runs the subcommand.
pub(crate) async fn run(command: &AclCommand, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let output = session.output;
    match command {
        AclCommand::Allow(args) => create(args, Permission::Allow, session).await,
        AclCommand::Deny(args) => create(args, Permission::Deny, session).await,
        AclCommand::List(args) => {
            let (acls, mode) = args.list(true, session).await?;
            if mode != AclMode::Enforce {
                output.print_note(&format!("note: the ACL mode is {mode}, so nothing is denied"));
            }
            output.print_list(&acls.iter().map(acl_json).collect::<Vec<_>>(), &acl_table(&acls), "no ACLs")
        }
        AclCommand::Delete { args, .. }
            if args.principal.is_none() && args.resources.patterns().is_empty() && !args.unmatchable =>
        {
            Err(Failure::usage("name a principal or a resource")
                .advise("see which ACLs that selects with: cairn acl list"))
        }
        AclCommand::Delete { args, force } => {
            let mut deleted = Vec::new();
            let mut notes = BTreeSet::new();
            let filters = match args.unmatchable {
                true => args.list(false, session).await?.0.into_iter().map(exact_filter).collect(),
                false => args.filters(false),
            };
            for filter in filters {
                let outcome = admin.change_access(AccessChange::DeleteAcls(&filter), *force).await?;
                deleted.extend(outcome.deleted);
                notes.extend(outcome.notes);
            }
            print_change("deleted", &deleted, &notes, session)
        }
        AclCommand::Mode { mode } => {
            let mut none = AclFilter::default();
            none.principal = Some(String::new());
            let (mode, notes) = match *mode {
                Some(mode) => (mode, admin.change_access(AccessChange::SetAclMode(mode), false).await?.notes),
                None => (admin.list_acls(none).await?.mode, BTreeSet::new()),
            };
            output.print_with_notes(json!({ "mode": mode.name() }), &notes, || {
                format!("the ACL mode is {mode}\n")
            })
        }
    }
}

async fn create(args: &RuleArgs, permission: Permission, session: &Session) -> Result<(), Failure> {
    let mut acls = Vec::new();
    for pattern in args.resources.patterns() {
        let acl = |operation: &Operation| {
            Acl::new(permission, &args.principal, *operation, pattern.clone()).host(&args.host)
        };
        acls.extend(args.operation.iter().map(acl));
    }
    acls.iter().try_for_each(Acl::check).map_err(Failure::usage)?;
    acls.iter().try_for_each(Acl::check_matchable).map_err(Failure::failed)?;
    let outcome = session.client.admin().change_access(AccessChange::CreateAcls(&acls), args.force).await?;
    print_change("created", &acls, &outcome.notes, session)
}

fn print_change(
    verb: &str,
    acls: &[Acl],
    notes: &BTreeSet<String>,
    session: &Session,
) -> Result<(), Failure> {
    let value = json!({ verb: acls.iter().map(acl_json).collect::<Vec<_>>() });
    session.output.print_with_notes(value, notes, || {
        let rows = if acls.is_empty() { String::new() } else { acl_table(acls).render() };
        format!("{verb} {}\n{rows}", table::counted(acls.len() as u64, "ACL"))
    })
}

fn acl_json(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "resource_type": acl.pattern.resource_type.name(),
        "name": acl.pattern.name,
        "pattern_type": acl.pattern.pattern_type.name(),
        "host": acl.host,
    })
}

fn acl_table(acls: &[Acl]) -> Table {
    let mut table = Table::new(
        &["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"]
            .map(|name| (name, Align::Left)),
    );
    for Acl { principal, permission, operation, pattern, host, .. } in acls {
        let cells = [
            principal,
            permission.name(),
            operation.name(),
            pattern.resource_type.name(),
            &pattern.name,
            pattern.pattern_type.name(),
            host,
        ];
        table.row(cells.map(str::to_owned));
    }
    table
}
