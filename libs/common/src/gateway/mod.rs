//! The parts that the S3 gateway and HttpFS share: the listener, the memory limit, and streamed bodies.

mod download;
mod listener;
mod memory;
mod request_body;
mod stalled;

pub use download::{Download, DownloadError};
pub use listener::{Listener, NoResponse, Server, StartError};
pub use memory::{Memory, NoMemory, Reservation, UploadReservation, counted};
pub use request_body::{BODY_TIMEOUT, RequestBody, ResponsePending};
