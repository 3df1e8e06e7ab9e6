//! Switches threads without Linux, whose switches would cost a large part of a run.
//!
//! The C library creates and ends each thread, so it has the usual stack and thread-local storage. In between, its real
//! thread is parked, and the real main thread runs on that stack, with that storage. The process must not handle
//! asynchronous signals, because a parked thread would run the handler on a stack that is in use.
#![allow(unsafe_code)]

use std::arch::naked_asm;
use std::mem::offset_of;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// The states of a real thread.
const STARTING: u32 = 0;
const PARKED: u32 = 1;
const ENDING: u32 = 2;

const WAIT: i32 = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
const WAKE: i32 = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;
/// The bit of `AT_HWCAP2` that permits `wrfsbase`.
const FSGSBASE: u64 = 2;

/// The place at which a suspended thread continues.
#[repr(C)]
pub(super) struct Context {
    stack_pointer: AtomicUsize,
    state: AtomicU32,
}

/// Saves the callee-saved registers and the address of the thread-local storage in the context `rdi`.
macro_rules! save {
    () => {
        "push rbp; push rbx; push r12; push r13; push r14; push r15; push qword ptr fs:[0]; mov [rdi], rsp"
    };
}

/// Returns from the call that has saved the context `r8`.
macro_rules! resume {
    () => {
        "mov rsp, [r8]; pop rax; wrfsbase rax; pop r15; pop r14; pop r13; pop r12; pop rbx; pop rbp; ret"
    };
}

/// Sets the state of the context `rdi`, and wakes its waiter, which then owns the stack. Leaves the state's address in `rdi`.
macro_rules! publish {
    () => {
        "add rdi, {offset}; mov dword ptr [rdi], {state}; mov eax, {futex}; mov esi, {wake}; mov edx, 1; syscall"
    };
}

pub(super) fn assert_supported() {
    // SAFETY: no conditions.
    let is_supported = unsafe { libc::getauxval(libc::AT_HWCAP2) } & FSGSBASE != 0;
    assert!(is_supported, "FSGSBASE is disabled: use Linux 5.9 or later");
}

impl Context {
    /// A context is never freed.
    pub(super) fn leak() -> &'static Self {
        Box::leak(Box::new(Self {
            stack_pointer: AtomicUsize::new(0),
            state: AtomicU32::new(STARTING),
        }))
    }

    /// Parks the real thread until [`Self::end`]. The call returns on the real main thread, at the first switch to `self`.
    ///
    /// # Safety
    /// The caller is a new real thread, and the context is unused.
    #[unsafe(naked)]
    pub(super) unsafe extern "C" fn park(&self) {
        naked_asm!(
            "mov r8, rdi",
            save!(),
            publish!(),
            "2: mov eax, {futex}; mov esi, {wait}; mov edx, {state}; xor r10d, r10d; syscall",
            "cmp dword ptr [rdi], {state}; je 2b",
            resume!(),
            offset = const offset_of!(Context, state),
            state = const PARKED,
            futex = const libc::SYS_futex,
            wake = const WAKE,
            wait = const WAIT,
        )
    }

    pub(super) fn wait_until_parked(&self) {
        let (syscall, state) = (super::real::syscall(), self.state.as_ptr());
        while self.state.load(Ordering::Acquire) == STARTING {
            // SAFETY: the word is valid, and there is no timeout.
            unsafe { syscall(libc::SYS_futex, state, WAIT, STARTING, 0usize) };
        }
    }

    /// Suspends the running thread, and continues `next`.
    ///
    /// # Safety
    /// `self` belongs to the running thread. `next` is suspended, or is `self`.
    #[unsafe(naked)]
    pub(super) unsafe extern "C" fn switch_to(&self, next: &Self) {
        naked_asm!("mov r8, rsi", save!(), resume!())
    }

    /// Continues `next`. The call returns on the real thread of `self`, which runs in parallel with the simulation.
    ///
    /// # Safety
    /// `self` belongs to the running thread, which was parked and now only exits. `next` is suspended.
    #[unsafe(naked)]
    pub(super) unsafe extern "C" fn end(&self, next: &Self) {
        naked_asm!(
            "mov r8, rsi",
            save!(),
            publish!(),
            resume!(),
            offset = const offset_of!(Context, state),
            state = const ENDING,
            futex = const libc::SYS_futex,
            wake = const WAKE,
        )
    }
}
