//! The parts that the S3 gateway and HttpFS share: the listener, admission, the memory limit, and streamed bodies.

mod download;
mod listener;
mod memory;
mod request_body;
mod slots;
mod stalled;
mod turns;

pub use download::{Download, DownloadError};
pub use listener::{Listener, NoResponse, Server, Shutdown, StartError};
pub use memory::{Memory, Reservation, UploadReservation};
pub use request_body::{BODY_TIMEOUT, RequestBody, ResponsePending};
pub use turns::{Ticket, Work};
