//! The completion of an asynchronous call: its result, its waiters and its callbacks.

use std::{
    ffi::c_int,
    sync::{Arc, Mutex},
};

use crate::{
    callbacks::{Callbacks, lock},
    condition::Condition,
    errno::{Errno, Result},
    pointers::{Handle, Opaque},
    uses::Use,
};

pub(crate) type Callback = Option<extern "C" fn(Handle<Completion>, Opaque)>;

pub(crate) type Listener = Box<dyn FnOnce(&Arc<Completion>) + Send>;

/// What a call keeps until its callbacks have returned.
#[derive(Default)]
pub(crate) struct Attachment {
    /// Runs on the callback thread after the callbacks.
    pub listener: Option<Listener>,
    /// The handle that the callbacks may use, and the record of that use.
    _handle: Option<(Arc<dyn Send + Sync>, Option<Use>)>,
}

impl Attachment {
    pub fn new(handle: &Arc<impl Send + Sync + 'static>, record: Option<Use>) -> Self {
        Self { listener: None, _handle: Some((Arc::clone(handle) as _, record)) }
    }
}

/// The result of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The C return value.
    pub value: c_int,
    /// The object's version, if an OSD reported one.
    pub version: Option<u64>,
}

impl From<Result<c_int>> for Outcome {
    fn from(result: Result<c_int>) -> Self {
        Self { value: result.unwrap_or_else(|errno| -errno.0), version: None }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct State {
    /// The executor's number for the call in flight.
    pub task: Option<u64>,
    /// Set when the call is complete.
    pub outcome: Option<Outcome>,
    /// Callback jobs that are queued or running. There can be two if a callback reuses its completion.
    callbacks_due: u32,
    /// The program no longer has the completion.
    pub is_released: bool,
}

impl State {
    pub fn is_complete(&self) -> bool {
        self.outcome.is_some()
    }

    pub fn has_called_back(&self) -> bool {
        self.is_complete() && self.callbacks_due == 0
    }
}

pub(crate) struct Completion {
    /// Called in order. A write is durable when it is complete, so the "safe" callback follows immediately.
    callbacks: [Callback; 2],
    argument: Opaque,
    attachment: Mutex<Attachment>,
    state: Mutex<State>,
    changed: Condition,
}

impl Completion {
    pub fn new(argument: Opaque, callbacks: [Callback; 2]) -> Self {
        Self {
            callbacks,
            argument,
            attachment: Mutex::default(),
            state: Mutex::default(),
            changed: Condition::default(),
        }
    }

    pub fn argument(&self) -> Opaque {
        self.argument
    }

    pub fn note_released(&self) {
        lock(&self.state).is_released = true;
    }

    pub fn state(&self) -> State {
        *lock(&self.state)
    }

    pub fn wait_until(&self, condition: fn(&State) -> bool) {
        drop(self.changed.wait_while(lock(&self.state), |state| !condition(state)));
    }

    /// Attaches the completion to a call. Fails with `EBUSY` if another call is in flight on it.
    pub fn begin(&self, task: u64, attachment: Attachment) -> Result<()> {
        let mut state = lock(&self.state);
        if state.task.is_some() {
            return Err(Errno(libc::EBUSY));
        }
        (state.task, state.outcome) = (Some(task), None);
        *lock(&self.attachment) = attachment;
        Ok(())
    }

    /// The caller must then wake the callback thread.
    pub fn complete(self: &Arc<Self>, outcome: Outcome, thread: &Callbacks) {
        let mut state = lock(&self.state);
        (state.task, state.outcome) = (None, Some(outcome));
        // Queued under the lock: a thread that sees the outcome and then flushes must wait for the callbacks.
        let attachment = std::mem::take(&mut *lock(&self.attachment));
        if attachment.listener.is_some() || self.callbacks.iter().any(Option::is_some) {
            let completion = Arc::clone(self);
            state.callbacks_due += u32::from(thread.push_without_waking(move || completion.call_back(attachment)));
        }
        self.changed.notify(state);
    }

    fn call_back(self: Arc<Self>, mut attachment: Attachment) {
        // The lock orders this job after `complete`.
        drop(lock(&self.state));
        for callback in self.callbacks.into_iter().flatten() {
            callback(Handle::existing(&self), self.argument);
        }
        if let Some(listener) = attachment.listener.take() {
            listener(&self);
        }
        let mut state = lock(&self.state);
        state.callbacks_due -= 1;
        self.changed.notify(state);
    }
}
