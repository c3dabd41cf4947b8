//! The defects that can be injected into the adapter.

/// One deliberate bug in an adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Never calls `handle_timeout`.
    DropsTimeouts,
    /// Calls `handle_timeout` only when no datagram has arrived for a while.
    StarvesTimers,
    /// Checks its timers only once a second.
    TicksOnceASecond,
    /// Polls for work every millisecond.
    TicksEveryMillisecond,
    /// Sends only one datagram per input, even if more are ready.
    SendsOneAtATime,
    /// Does not wake the event loop after a command.
    SleepsThroughCommands,
    /// Accepts commands but drops some of them.
    LosesCommands,
    /// Applies every command twice.
    RepeatsCommands,
    /// Accepts map deletes but drops them.
    LosesDeletes,
    /// Replaces every conflict policy with last-write-wins.
    DecidesConflicts,
    /// Drops `Conflict` events.
    HidesConflicts,
    /// Starts the monotonic clock some time after reading the wall clock.
    StartsItsClockLate,
    /// Never passes the wall clock to the node after its start.
    NeverSetsTheWallClock,
    /// Gives every node the same random bytes.
    HasFixedRandomBytes,
    /// Returns `Ok` for rejected commands.
    SwallowsRefusals,
    /// Holds the lock on the node while it waits for a datagram.
    LocksWhileItWaits,
    /// Swaps consecutive events.
    ReordersEvents,
    /// Emits every event twice.
    RepeatsEvents,
    /// Drops `Lagged` events.
    ForgetsLagged,
    /// Blocks the event loop until the consumer takes its events.
    BlocksOnItsConsumer,
    /// Moves all events from the node into a huge buffer of its own.
    HoardsEvents,
    /// Does not wake a blocked consumer for an event.
    LeavesItsConsumerWaiting,
    /// Never ends the event stream.
    NeverEndsItsEvents,
    /// Drops a datagram when sending would block.
    DropsWhatWouldBlock,
    /// Blocks the event loop while its socket is full.
    StallsWhileItsSocketIsFull,
    /// Reads into a buffer of `max_datagram` bytes, which truncates longer datagrams.
    CutsOversize,
    /// Treats an empty datagram as end of file.
    EndsAtAnEmptyDatagram,
    /// Stops when a send fails.
    DiesOfAFailedSend,
    /// Leaks every received datagram.
    KeepsDatagrams,
    /// Spins on a non-blocking socket instead of sleeping.
    PollsBusily,
    /// Binds another port if the requested one is in use.
    SwallowsTheBindError,
    /// Hides its own pauses from the node, which then blames its peers for the silence.
    HidesItsPauses,
    /// Leaves gracefully on `shutdown`, instead of stopping silently.
    SaysGoodbyeInACrash,
    /// Keeps running after `shutdown`.
    IgnoresShutdown,
    /// Keeps running after it has left.
    StaysAfterLeaving,
    /// Clears the seeds while it resolves the names that replace them.
    ClearsSeedsWhileResolving,
    /// Applies the valid seeds of a list that it rejects.
    AppliesSomeSeeds,
    /// Wakes a task while it holds the node's lock.
    WakesUnderItsLock,
    /// Drops a replaced waker while it holds the node's lock.
    DropsWakersUnderItsLock,
    /// Keeps running after its last owner is dropped.
    RunsForEver,
}
