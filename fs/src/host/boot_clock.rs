//! The clock of leases. It keeps running while the machine is suspended, as the OM's clock does meanwhile.

use std::time::Duration;

use nix::libc;
use ozone_common::clock::{Clock, Sleep, SystemClock};

/// The system's clock with `CLOCK_BOOTTIME` as its monotonic time.
#[derive(Debug, Default)]
pub(crate) struct BootClock(SystemClock);

impl Clock for BootClock {
    fn wall_ns(&self) -> u64 {
        self.0.wall_ns()
    }

    fn monotonic(&self) -> Duration {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: the call writes one timespec, and `time` is valid for that write.
        #[allow(unsafe_code)]
        let status = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
        debug_assert_eq!(status, 0, "Linux has this clock since 2.6.39");
        nix::sys::time::TimeSpec::from(time).into()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.0.sleep(duration)
    }

    fn until_tick(&self, period: Duration) -> Duration {
        self.0.until_tick(period)
    }
}
