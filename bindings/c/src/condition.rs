//! A condition variable that makes no system call while no thread waits. The standard one makes one per notification.

use std::sync::{
    Condvar, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering::Relaxed},
};

#[derive(Default)]
pub(crate) struct Condition {
    changed: Condvar,
    /// A thread has gone to sleep since the last notification. Accessed only under the mutex.
    is_awaited: AtomicBool,
}

impl Condition {
    pub fn wait_while<'a, T>(&self, mut guard: MutexGuard<'a, T>, condition: impl Fn(&T) -> bool) -> MutexGuard<'a, T> {
        while condition(&guard) {
            self.is_awaited.store(true, Relaxed);
            guard = self.changed.wait(guard).unwrap_or_else(PoisonError::into_inner);
        }
        guard
    }

    /// Unlocks the mutex and then wakes all waiting threads, so that they do not block on the mutex.
    pub fn notify<T>(&self, guard: MutexGuard<'_, T>) {
        let is_awaited = self.is_awaited.swap(false, Relaxed);
        drop(guard);
        if is_awaited {
            self.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Mutex, thread};

    use super::*;

    #[test]
    fn threads_that_wait_for_different_values_miss_no_notification() {
        let (count, condition) = (&Mutex::new(0), &Condition::default());
        thread::scope(|scope| {
            for own in 0..3 {
                scope.spawn(move || {
                    for _ in 0..1000 {
                        let mut count = condition.wait_while(count.lock().unwrap(), |count| count % 3 != own);
                        *count += 1;
                        condition.notify(count);
                    }
                });
            }
        });
        assert_eq!(*count.lock().unwrap(), 3000);
    }
}
