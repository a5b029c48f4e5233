//! The application that a member runs. The core only passes it on, as a part of the profile.

use crate::membership::MemberProfile;

/// The most bytes of an application's version.
pub const VERSION_BYTES: usize = 64;

/// The announcement of a member that runs an application.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Program {
    /// The declared version, of at most [`VERSION_BYTES`]. It is empty if there is none.
    pub version: String,
    /// A hash of the names of the program's migrations.
    pub migrations: u32,
}

/// What a peer knows of a member's application.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Runs<P = Program> {
    /// The member has announced nothing since this peer's start.
    Unknown,
    /// The member's release of Quorate does not announce applications.
    EarlierRelease,
    /// The member runs no application.
    Nothing,
    /// The member's last announcement.
    Program(P),
}

/// Returns the application in `profile`.
pub fn program_of(profile: &MemberProfile) -> Option<&Program> {
    profile.program.as_ref()
}

/// Returns `profile` with this application.
pub fn with_program(profile: MemberProfile, program: Option<Program>) -> MemberProfile {
    MemberProfile { program, ..profile }
}
