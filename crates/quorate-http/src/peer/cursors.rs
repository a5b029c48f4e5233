//! The parameters that hold a cursor, which must belong to the group's present history.

use quorate::{Position, Read};

use crate::{
    base::{
        consistency::Consistency,
        error::ApiError,
        params::{Params, gone},
        parse,
    },
    peer::data_state::App,
};

impl Params {
    /// Returns how fresh a read must be.
    pub(crate) fn read(&self, app: &App) -> Result<Consistency, ApiError> {
        let text = self.text("consistency");
        match text.as_deref() {
            None | Some("linearizable") => Ok(Read::Linearizable.into()),
            Some("local") => Ok(Read::Local.into()),
            Some("last_known") => Ok(Consistency::LastKnown),
            Some(text) => match text.strip_prefix("at_least:") {
                Some(cursor) => Ok(Read::AtLeast(of_this_history(app, cursor)?.cursor).into()),
                None => Err(ApiError::malformed(
                    format!("unknown consistency {text:?}"),
                    "use linearizable, local, last_known, or at_least:CURSOR with the \
                     Quorate-Cursor of a response",
                )),
            },
        }
    }

    /// Returns the position that a stream of changes is to begin after.
    pub(crate) fn from(&self, app: &App) -> Result<Option<Position>, ApiError> {
        self.text("from")
            .map(|text| of_this_history(app, &text))
            .transpose()
    }
}

/// Reads a position and checks that it is one of the group's present history. The form that the
/// commands print, `(TERM, INDEX)`, names no history and is taken to mean the present one.
pub(crate) fn of_this_history(app: &App, text: &str) -> Result<Position, ApiError> {
    // Responses use slashes only in full positions, so `TERM/INDEX` has lost its beginning.
    let parsed = parse::cursor(text).ok();
    let parsed = parsed.filter(|(genesis, _)| genesis.is_some() || text.contains(','));
    let (genesis, cursor) = parsed.ok_or_else(|| {
        ApiError::malformed(
            format!("{text:?} is not a cursor"),
            "use GENESIS/TERM/INDEX, as in the Quorate-Cursor header, or (TERM, INDEX)",
        )
    })?;
    let here = app.joined()?;
    let position = Position::new(genesis.unwrap_or(here.genesis), cursor);
    if position.genesis != here.genesis {
        return Err(gone(
            format!(
                "the cursor belongs to another history: this group's genesis is {}",
                here.genesis
            ),
            "start again from the Quorate-Cursor of this response",
        ));
    }
    Ok(position)
}
