//! Deletes objects that no manifest will use again. Each rule holds for any image, however old, so a deposed leader or
//! controller deletes safely.

mod deletions;
mod sweep;
mod topics;

use crate::context::Context;
pub(crate) use deletions::Deletions;
use std::sync::Arc;
pub(crate) use sweep::delete_older;

pub(crate) async fn run(context: Arc<Context>, deletions: Arc<Deletions>) {
    futures_util::future::join3(deletions.run(), sweep::run(&context, &deletions), topics::run(&context))
        .await;
}
