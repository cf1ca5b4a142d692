//! One row of the table: steps on an object of their own, and what must come of them.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use client::{ErrorKind, Object, OpBuilder, OpFailure, OpSuccess, Pool, SubOp, SubOpResult};

use crate::step_name;

/// Bytes of an object that are looked at; no row's object differs behind them.
const BYTES_SEEN: u64 = 64 << 10;

/// What an object is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    pub size: u64,
    /// The first bytes.
    pub bytes: Bytes,
    pub xattrs: BTreeMap<Vec<u8>, Bytes>,
    pub omap: BTreeMap<Vec<u8>, Bytes>,
    pub header: Bytes,
}

impl State {
    /// An object with these bytes and nothing else.
    pub fn of(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { size: bytes.len() as u64, bytes, ..Self::default() }
    }

    /// The steps that make it of nothing.
    fn steps(&self) -> Vec<SubOp> {
        let mut steps = vec![SubOp::Create { exclusive: true }, SubOp::WriteFull(self.bytes.clone())];
        if self.size > self.bytes.len() as u64 {
            steps.push(SubOp::Truncate(self.size));
        }
        let xattrs = self.xattrs.iter();
        steps.extend(xattrs.map(|(name, value)| SubOp::SetXattr { name: name.clone(), value: value.clone() }));
        steps.push(SubOp::OmapSetHeader(self.header.clone()));
        steps.push(SubOp::OmapSet(self.omap.clone()));
        steps
    }
}

/// What the steps come to.
#[derive(Debug, Clone)]
enum Expected {
    /// These results; `None` where another row says what they are.
    Success(Option<Vec<SubOpResult>>),
    /// This kind of error, of this step.
    Failure(ErrorKind, Option<u32>),
}

/// A row.
#[derive(Debug, Clone)]
pub struct Case {
    /// What it shows.
    pub name: &'static str,
    before: Option<State>,
    steps: Vec<SubOp>,
    expected: Expected,
    /// `None` inside: the object is gone. `None` outside: as before.
    after: Option<Option<State>>,
}

impl Case {
    /// Steps that succeed on an object, or on none.
    pub fn new(name: &'static str, before: Option<State>, steps: Vec<SubOp>) -> Self {
        Self { name, before, steps, expected: Expected::Success(None), after: None }
    }

    /// They answer this.
    pub fn answers(self, results: Vec<SubOpResult>) -> Self {
        Self { expected: Expected::Success(Some(results)), ..self }
    }

    /// One of them fails, and nothing is changed.
    pub fn fails(self, kind: ErrorKind, step: u32) -> Self {
        Self { expected: Expected::Failure(kind, Some(step)), ..self }
    }

    /// The operation is refused as a whole.
    pub fn refused(self) -> Self {
        Self { expected: Expected::Failure(ErrorKind::Invalid, None), ..self }
    }

    /// The object afterwards.
    pub fn leaves(self, state: State) -> Self {
        Self { after: Some(Some(state)), ..self }
    }

    /// There is no object afterwards.
    pub fn leaves_nothing(self) -> Self {
        Self { after: Some(None), ..self }
    }

    /// Which steps it shows.
    pub fn covers(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.steps.iter().map(step_name)
    }

    /// Carries it out, with what follows from it.
    pub async fn run(&self, pool: &Pool) -> Result<()> {
        let object = self.prepared(pool).await?;
        let outcome = object.operate(operation(&self.steps)).await;
        match &self.expected {
            Expected::Success(results) => {
                let success = outcome.map_err(told)?;
                if let Some(expected) = results {
                    let found = timeless(success);
                    ensure!(found == *expected, "answers {found:?}, not {expected:?}");
                }
                let expected = self.after.as_ref().unwrap_or(&self.before);
                expect_state(&object, expected.as_ref()).await?;
                self.run_with_a_guard_that_fails(pool).await
            }
            Expected::Failure(kind, step) => {
                let Err(failure) = outcome else { bail!("succeeds instead of failing with {kind}") };
                let (found, at) = (failure.error.kind, failure.step);
                ensure!(
                    (found, at) == (*kind, *step),
                    "fails with {found} at {at:?}, not {kind} at {step:?}: {}",
                    failure.error
                );
                expect_state(&object, self.before.as_ref()).await?;
                match step {
                    Some(step) => self.run_with_leave_to_fail(pool, *kind, *step).await,
                    None => Ok(()),
                }
            }
        }
    }

    async fn prepared(&self, pool: &Pool) -> Result<Object> {
        static OBJECTS: AtomicU64 = AtomicU64::new(0);
        let object = pool.object(format!("{}-{}", self.name, OBJECTS.fetch_add(1, Ordering::Relaxed)));
        if let Some(state) = &self.before {
            object.operate(operation(&state.steps())).await.map_err(told)?;
        }
        Ok(object)
    }

    /// All or nothing: a guard behind the steps takes back what they did.
    async fn run_with_a_guard_that_fails(&self, pool: &Pool) -> Result<()> {
        if !self.steps.iter().any(SubOp::is_write) || self.steps.len() >= types::limits::SUB_OPERATIONS_MAX {
            return Ok(());
        }
        let object = self.prepared(pool).await?;
        // No object ever has this version, and the guard brings no bytes that would count.
        let impossible = SubOp::AssertVersion(u64::MAX);
        let steps: Vec<SubOp> = self.steps.iter().cloned().chain([impossible]).collect();
        let Err(failure) = object.operate(operation(&steps)).await else { bail!("the guard behind it held") };
        let expected = u32::try_from(self.steps.len()).ok();
        ensure!(failure.step == expected, "step {:?} failed instead of the guard: {}", failure.step, failure.error);
        expect_state(&object, self.before.as_ref()).await
    }

    /// The step fails and the others take effect.
    async fn run_with_leave_to_fail(&self, pool: &Pool, kind: ErrorKind, step: u32) -> Result<()> {
        let object = self.prepared(pool).await?;
        let at = usize::try_from(step)?;
        let mut both = OpBuilder::new();
        for step in &self.steps[..=at] {
            both = both.sub_op(step.clone());
        }
        let both = both.may_fail().set_xattr("behind", "it");
        let mut results = object.operate(both).await.map_err(told)?.results;
        match results.get(at) {
            Some(SubOpResult::Failed(error)) if error.kind == kind => {}
            other => bail!("a step that may fail answers {other:?}, not {kind}"),
        }
        results.clear();
        let set = object.xattr("behind").await?;
        ensure!(set == "it", "the step behind one that failed took effect");
        Ok(())
    }
}

fn operation(steps: &[SubOp]) -> OpBuilder {
    steps.iter().cloned().fold(OpBuilder::new(), OpBuilder::sub_op)
}

fn told(failure: OpFailure) -> anyhow::Error {
    let step = failure.step.map_or(String::new(), |step| format!(" (step {step})"));
    anyhow::anyhow!("{}: {}{step}", failure.error.kind, failure.error)
}

/// The results without the times in them.
fn timeless(success: OpSuccess) -> Vec<SubOpResult> {
    let results = success.results.into_iter();
    results
        .map(|result| match result {
            SubOpResult::Stat { size, .. } => SubOpResult::Stat { size, modified_ms: 0 },
            other => other,
        })
        .collect()
}

async fn expect_state(object: &Object, expected: Option<&State>) -> Result<()> {
    let look = OpBuilder::new().stat().read(0..BYTES_SEEN).get_xattrs().omap_get_header().omap_get("", "", 1000);
    let found = match object.operate(look).await {
        Err(failure) if failure.error.kind == ErrorKind::NotFound => None,
        Err(failure) => return Err(told(failure)),
        Ok(success) => match <[SubOpResult; 5]>::try_from(success.results) {
            Ok(
                [
                    SubOpResult::Stat { size, .. },
                    SubOpResult::Data(bytes),
                    SubOpResult::Xattrs(xattrs),
                    SubOpResult::Data(header),
                    SubOpResult::Omap(page),
                ],
            ) => Some(State { size, bytes, xattrs, header, omap: page.entries.into_iter().collect() }),
            other => bail!("looking at the object answers {other:?}"),
        },
    };
    let seen = expected.cloned().map(|mut state| {
        state.bytes.truncate(usize::try_from(BYTES_SEEN).unwrap_or(usize::MAX));
        state
    });
    ensure!(found == seen, "the object is {found:?} afterwards, not {seen:?}");
    Ok(())
}
