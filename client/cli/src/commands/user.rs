//! `cairn user`: manages the users that log in with a password.

use crate::support::{
    credentials::read_secret,
    failure::Failure,
    session::Session,
    table::{Align, Table},
};
use cairn_client::AccessChange;
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::PathBuf;

/// Subcommands of `user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user; it can log in with SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN
    Create {
        #[command(flatten)]
        args: PasswordArgs,
        /// If the user exists, replace its password instead of failing
        #[arg(long, requires = "from_file")]
        or_update: bool,
    },
    /// Replace a user's password; connections that have logged in stay open
    SetPassword(PasswordArgs),
    /// Delete a user and end its sessions; its ACLs and quotas stay
    #[command(visible_alias = "rm")]
    Delete {
        /// User name
        name: String,
        /// Make the change even if it removes the last administrator
        #[arg(long)]
        force: bool,
    },
    /// List the users
    #[command(visible_alias = "ls")]
    List,
}

/// A user and its new password.
#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// User name
    name: String,
    /// Take the password from the first line of this file, or - for standard input [default: print a random password]
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

/// Runs the subcommand.
pub(crate) async fn run(command: &UserCommand, session: &Session) -> Result<(), Failure> {
    match command {
        UserCommand::Create { args, or_update } => {
            let exists = *or_update
                && session.client.admin().list_users().await?.iter().any(|user| user.name == args.name);
            set_password(args, !exists, session).await
        }
        UserCommand::SetPassword(args) => set_password(args, false, session).await,
        UserCommand::Delete { name, force } => {
            let outcome =
                session.client.admin().change_access(AccessChange::DeleteUser(name), *force).await?;
            session.output.print_with_notes(json!({ "user": name, "deleted": true }), &outcome.notes, || {
                format!("deleted user '{name}'\n")
            })
        }
        UserCommand::List => {
            let mut table =
                Table::new(&[("USER", Align::Left), ("MECHANISMS", Align::Left), ("", Align::Left)]);
            let mut rows = Vec::new();
            for user in session.client.admin().list_users().await? {
                rows.push(json!({ "user": user.name, "mechanisms": user.mechanisms, "super_user": user.is_super_user }));
                table.row([
                    user.name,
                    user.mechanisms.join(", "),
                    if user.is_super_user { "superuser" } else { "" }.into(),
                ]);
            }
            session.output.print_list(&rows, &table, "no users yet; create one with: cairn user create NAME")
        }
    }
}

async fn set_password(args: &PasswordArgs, is_new: bool, session: &Session) -> Result<(), Failure> {
    let PasswordArgs { name, from_file } = args;
    let admin = session.client.admin();
    let password = from_file.as_deref().map_or_else(|| Ok(cairn_security::random_text()), read_secret)?;
    let change = if is_new { AccessChange::CreateUser } else { AccessChange::SetPassword };
    let outcome = admin.change_access(change(name, &password), false).await?;
    let generated = from_file.is_none().then_some(password);
    let value = json!({ "user": name, "created": is_new, "password": generated });
    session.output.print_with_notes(value, &outcome.notes, || {
        let done = if is_new { "created user" } else { "replaced the password of user" };
        let shown = generated.as_ref().map(|password| format!("password: {password}\n")).unwrap_or_default();
        format!("{done} '{name}'\n{shown}")
    })
}
