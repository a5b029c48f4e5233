//! The JSON bodies that both the server and a client handle.
//!
//! The doc comments of these types are the text of the OpenAPI description.

mod access;
mod backup;
mod collections;
mod error;
mod keys;
mod leases;
mod locks;
mod members;
pub mod metadata;
mod outbox;
mod procedures;
mod status;
mod txn;
mod watch;

pub use access::{
    AccessBody, AdmissionBody, CreateTokenBody, Grant, InvitationBody, InviteBody,
    NewInvitationBody, NewTokenBody, RevocationBody, Right, TokenBody, TokensBody,
};
pub use backup::BackupBody;
pub use collections::{
    CollectionBody, CollectionExchange, CollectionItem, CollectionPage, CollectionsBody,
    OperationResult, STORED_REPRESENTATION, TransactionResult,
};
pub use error::ErrorBody;
pub use keys::{
    AcknowledgementBody, CasBody, ClientBody, DeletedBody, Exchanged, ItemBody, PageBody,
    RegistrationBody, Written,
};
pub use leases::{LeaseBody, LeasesBody, OrphanedBody, RevokedBody};
pub use locks::{AcquiredBody, ContenderBody, ElectionsBody, LockBody, LocksBody, ReleasedBody};
pub use members::{
    AddressesBody, ChangeBody, ChangedBody, LeaderBody, LeaveBody, LeftBody, MemberAddresses,
    MemberBody, MembersBody, TransferBody,
};
pub use metadata::MetadataBody;
pub use outbox::{
    DeviceBody, DevicesBody, OutboxBody, OutboxReceipt, OutboxResult, OutboxWrite, QueuedCall,
    RetiredBody,
};
pub use procedures::{
    CallBody, CallResult, FailedJobBody, FailedJobsBody, JobQueueBody, MigrationBody,
    ProcedureBody, ProceduresBody, ResolvedBody, ScheduleBody,
};
pub use status::{
    AlarmBody, AlarmMember, CreatedBody, CursorBody, MemoryBody, PeerBody, SessionBody, SourceBody,
    StatusBody, StatusSummary, WaitingBody,
};
pub use txn::{ConditionBody, Operation, OperationBody, ResultBody, TxnBody, TxnResultBody};
pub use watch::{ChangeEvent, PositionEvent, RangeEvent};
