//! A place where a monitor runs: its disk, its host, its folder, and the process that is there at present.
//!
//! A process is everything that `run` starts, but for sockets and files. When its power goes its tasks may live on for a
//! moment; they reach neither the disk nor anybody else any more.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use auth::{EntityKey, SecretSource};
use mon_state::Secrets;
use tokio::{sync::mpsc, task::AbortHandle};
use types::{EntityKind, EntityName, MonId, MonUuid, SeededRandom, Uuid};

use super::{disk::Disk, host::SimulatedHost, lines::Telephone, witness::Witness, world::World};
use crate::{
    Member, Timing,
    calls::Calls,
    consensus::{Consensus, LogStore, RaftConsensus, RaftSettings, SharedState, StateMachine},
    data_folder::{Owner, Seat},
    desk::{Desk, INQUIRIES_MAX},
    host::Host,
    join::{Departure, departure, join},
    run::founding,
    service::Service,
};

/// A place in the machine room.
pub(super) struct Place {
    pub index: usize,
    pub own: Member,
    pub disk: Arc<Disk>,
    pub host: Arc<SimulatedHost>,
    state: Mutex<State>,
}

struct State {
    random: SeededRandom,
    /// None before the first one was made.
    owner: Option<Owner>,
    /// The others said that it is none of them any more.
    was_taken_out: bool,
    process: Option<Process>,
}

struct Process {
    is_alive: Arc<AtomicBool>,
    tasks: Vec<AbortHandle>,
    taking_part: Option<(Arc<dyn Consensus>, Arc<SharedState>)>,
}

/// Sixteen bytes that no other draw gives.
fn draw_uuid(random: &mut SeededRandom) -> Uuid {
    Uuid::from_random((u128::from(random.draw()) << 64 | u128::from(random.draw())).to_le_bytes())
}

impl Place {
    pub fn new(index: usize, own: Member, host: SimulatedHost, random: &mut SeededRandom) -> Self {
        let (disk, host) = (Arc::new(Disk::new(random.fork())), Arc::new(host));
        let state = Mutex::new(State { random: random.fork(), owner: None, was_taken_out: false, process: None });
        Self { index, own, disk, host, state }
    }

    fn with<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes a new folder on an empty disk, as `ika mon create` does. Who founds gets the first number at once.
    pub fn make_folder(&self, world: &World, founds: &[Member]) {
        self.disk.wipe();
        self.with(|state| {
            let seat = (!founds.is_empty()).then_some(Seat { id: MonId(1), group: world.group });
            let mut owner = Owner::new(world.cluster, &self.own, MonUuid(draw_uuid(&mut state.random)), seat);
            owner.founds = founds.to_vec();
            state.owner = Some(owner);
            state.was_taken_out = false;
        });
    }

    fn take_seat(&self, seat: Seat) {
        self.with(|state| {
            if let Some(owner) = &mut state.owner {
                owner.seat = Some(seat);
            }
        });
    }

    /// The number that the folder has, if there is one.
    pub fn seat(&self) -> Option<MonId> {
        self.with(|state| state.owner.as_ref()?.seat.map(|seat| seat.id))
    }

    pub fn has_folder(&self) -> bool {
        self.with(|state| state.owner.is_some())
    }

    pub fn was_taken_out(&self) -> bool {
        self.with(|state| state.was_taken_out)
    }

    pub fn is_running(&self) -> bool {
        self.with(|state| state.process.is_some())
    }

    /// What the process here has applied, once it takes part.
    pub fn shared(&self) -> Option<Arc<SharedState>> {
        self.with(|state| state.process.as_ref()?.taking_part.as_ref().map(|(_, shared)| Arc::clone(shared)))
    }

    /// The term in which the monitor here leads, as far as it knows.
    pub fn leads_in(&self) -> Option<u64> {
        self.with(|state| {
            let seat = state.owner.as_ref()?.seat?;
            let (consensus, _) = state.process.as_ref()?.taking_part.as_ref()?;
            let standing = *consensus.standing().borrow();
            (standing.leader == Some(seat.id)).then_some(standing.term)
        })
    }

    /// Whether the monitor here leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.leads_in().is_some()
    }

    /// The number of members that this monitor counts in its quorum, if it knows a leader.
    pub fn counted_members(&self) -> Option<usize> {
        self.with(|state| {
            let (consensus, _) = state.process.as_ref()?.taking_part.as_ref()?;
            let leader = consensus.standing().borrow().leader;
            leader.map(|_| consensus.members().answering.len())
        })
    }

    /// Starts a process on the folder, unless one runs.
    pub fn start(self: &Arc<Self>, world: &Arc<World>) {
        self.with(|state| {
            let Some(owner) = state.owner.clone().filter(|_| state.process.is_none()) else { return };
            world.story.tell(format_args!("mon.{} starts", self.own.name));
            let is_alive = Arc::new(AtomicBool::new(true));
            let life = Life {
                place: Arc::clone(self),
                world: Arc::clone(world),
                is_alive: Arc::clone(&is_alive),
                random: state.random.fork(),
            };
            let tasks = vec![tokio::spawn(life.live(owner)).abort_handle()];
            state.process = Some(Process { is_alive, tasks, taking_part: None });
        });
    }

    /// The power goes.
    pub fn crash(&self, world: &World) {
        if self.end(world) {
            world.story.tell(format_args!("mon.{} loses its power", self.own.name));
        }
    }

    fn end(&self, world: &World) -> bool {
        let Some(process) = self.with(|state| state.process.take()) else { return false };
        process.is_alive.store(false, Ordering::Relaxed);
        self.disk.cut_power();
        world.lines.close_door(self.own.address);
        process.tasks.iter().for_each(AbortHandle::abort);
        if let Some((consensus, _)) = process.taking_part {
            tokio::spawn(async move { consensus.stop().await });
        }
        true
    }
}

/// The life of one process.
struct Life {
    place: Arc<Place>,
    world: Arc<World>,
    is_alive: Arc<AtomicBool>,
    random: SeededRandom,
}

impl Life {
    fn telephone(&self) -> Arc<dyn Calls> {
        let own = self.place.own.address;
        let others: Vec<SocketAddr> =
            self.world.places.iter().map(|place| place.own.address).filter(|address| *address != own).collect();
        Arc::new(Telephone {
            lines: Arc::clone(&self.world.lines),
            place: self.place.index,
            entity: EntityName::new(EntityKind::Mon, self.place.own.name.clone()),
            is_alive: Arc::clone(&self.is_alive),
            monitors: others,
            preferred: AtomicUsize::new(0),
        })
    }

    async fn live(mut self, owner: Owner) {
        let name = format!("mon.{}", owner.name);
        let client = self.telephone();
        let seat = match owner.seat {
            Some(seat) => seat,
            None => match join(&*client, &owner).await {
                Ok(seat) => seat,
                Err(error) => return self.world.story.fail(format_args!("{name} cannot join: {error}")),
            },
        };
        if owner.seat.is_none() {
            self.world.story.tell(format_args!("{name} is number {}", seat.id));
            self.place.take_seat(seat);
        }
        let (consensus, shared) = match self.take_part(&owner, seat, Arc::clone(&client)).await {
            Ok(taking_part) => taking_part,
            Err(error) => return self.world.story.fail(format_args!("{name} cannot take part: {error}")),
        };
        let (inquiries, heard) = mpsc::channel(INQUIRIES_MAX);
        let service =
            Service::new(seat.id, Arc::clone(&consensus), Arc::clone(&shared), inquiries, Arc::clone(&client));
        let host: Arc<dyn Host> = Arc::<SimulatedHost>::clone(&self.place.host);
        let founding = founding(owner.cluster, seat, owner.uuid, &owner.founds, host.wall_ms()).unwrap();
        let mut bytes = [0; 32];
        bytes.fill_with(|| self.random.draw().to_le_bytes()[0]);
        let (cluster, admin) = (EntityKey::new([8; 32]), EntityKey::new([7; 32]));
        let secrets = Secrets { cluster, admin, source: SecretSource::new(bytes) };
        let desk = Desk::new(seat.id, founding, secrets, host, Arc::clone(&consensus), Arc::clone(&shared), heard);
        let desk = tokio::spawn(desk.run()).abort_handle();
        self.place.with(|state| {
            if let Some(process) = &mut state.process {
                process.tasks.push(desk);
                process.taking_part = Some((Arc::clone(&consensus), shared));
            }
        });
        self.world.lines.open_door(self.place.own.address, self.place.index, service, self.is_alive);
        let mut standing = consensus.standing();
        tokio::select! {
            biased;
            _ = standing.wait_for(|known| known.has_stopped) => {
                self.world.story.fail(format_args!("the consensus of {name} stopped"));
            }
            () = consensus.lost_entries() => {
                self.world.story.fail(format_args!("the leader says that {name} lost entries"));
            }
            departure = departure(Arc::clone(&consensus), client, &owner, seat) => {
                self.world.story.tell(format_args!("{name} hears of its {departure:?}"));
                self.place.end(&self.world);
                match departure {
                    Departure::TakenOut => self.place.with(|state| state.was_taken_out = true),
                    Departure::Undecided => self.place.start(&self.world),
                    Departure::Renumbered(seat) => {
                        self.place.take_seat(seat);
                        self.place.start(&self.world);
                    }
                }
            }
        }
    }

    async fn take_part(
        &mut self,
        owner: &Owner,
        seat: Seat,
        client: Arc<dyn Calls>,
    ) -> types::Result<(Arc<dyn Consensus>, Arc<SharedState>)> {
        let store = LogStore::new(Arc::new(self.place.disk.mount()));
        let mut machine = StateMachine::load(store.clone())?;
        let shared = machine.shared();
        let (who, book) = (format!("mon.{}", owner.name), Arc::clone(&self.world.book));
        machine.observer = Some(Arc::new(Witness { who, shared: Arc::clone(&shared), book }));
        // The library draws its election timeouts between these two from an unseeded source, so they leave no choice.
        let election_min_ms = 1000 + self.random.below(1000);
        let settings = RaftSettings {
            seat,
            founds_at: (!owner.founds.is_empty()).then_some(owner.address),
            timing: Timing { election_min_ms, election_max_ms: election_min_ms + 1, ..Timing::default() },
            entries_per_snapshot: self.world.entries_per_snapshot,
            store,
            host: Arc::<SimulatedHost>::clone(&self.place.host),
            client,
        };
        let consensus: Arc<dyn Consensus> = Arc::new(RaftConsensus::start_with(settings, machine).await?);
        Ok((consensus, shared))
    }
}
