//! The share of a link that a restore takes beside one long TCP flow in the same direction.
//!
//! The flow uses Cubic, whatever the kernel's default. The link counts the bytes of TCP apart
//! from the rest, from the joiner's start until it has the state.

use std::{
    io,
    net::{Shutdown, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use nix::sys::socket::{setsockopt, sockopt::TcpCongestion};

use super::wire_time::{Case, loaded_group};
use crate::{limits::REQUEST, link::Link, options::Options, state::State, table::Line, wait};

/// The flow's time alone on the link, in which it leaves slow start and fills the queue.
const HEAD_START: Duration = Duration::from_secs(5);

pub(super) fn measure(options: &Options, case: Case) -> anyhow::Result<Line> {
    let case = case.with(options);
    let state = State::random(options.scaled(case.keys));
    let link = Link::new(case.shape)?;
    let group = loaded_group(options, case, &link, &state)?;
    let _flow = Flow::start(&link)?;
    wait::pause(HEAD_START)?;

    let (term, before, began) = (group.term()?, link.delivered()?, Instant::now());
    let joiner = group.start_joiner(&link.far)?;
    let is_finished = joiner.catches_up(began)?;
    let (seconds, after) = (began.elapsed().as_secs_f64(), link.delivered()?);
    let mbit = |bytes: u64| bytes as f64 * 8e-6 / seconds;
    let restore = mbit(after.other - before.other);
    let tcp = mbit(after.tcp - before.tcp);
    let share = 100.0 * restore / (restore + tcp);
    let end = if is_finished { "" } else { ", unfinished" };
    Ok(Line {
        what: format!(
            "Share of the link for a restore of {} MB beside one Cubic flow; {}",
            state.megabytes(),
            case.shape
        ),
        quorate: format!(
            "{share:.0} % ({restore:.1} against {tcp:.1} Mbit/s, {seconds:.1} s{end})"
        ),
        etcd: None,
        target: "at most 65 %",
        elections: group.term()? - term,
    })
}

/// Both ends of a connection that sends from the near host to the far one until it is dropped.
struct Flow([TcpStream; 2]);

impl Flow {
    fn start(link: &Link) -> anyhow::Result<Self> {
        let (near, far) = (&link.near, &link.far);
        let bind = || Ok(TcpListener::bind((near.address, 0))?);
        let listener = near.namespace.enter(bind)?;
        // The accepted socket inherits the controller, so it never runs the default one.
        setsockopt(&listener, TcpCongestion, &"cubic".into())
            .context("cannot select Cubic; load the kernel module tcp_cubic")?;
        let address = listener.local_addr()?;
        let connect = || Ok(TcpStream::connect_timeout(&address, REQUEST)?);
        let mut receiver = far.namespace.enter(connect)?;
        let (mut sender, _) = listener.accept()?;
        let flow = Self([sender.try_clone()?, receiver.try_clone()?]);
        thread::spawn(move || io::copy(&mut io::repeat(0), &mut sender));
        thread::spawn(move || io::copy(&mut receiver, &mut io::sink()));
        Ok(flow)
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        for end in &self.0 {
            // This ends both threads. The only possible error is that the connection has closed.
            drop(end.shutdown(Shutdown::Both));
        }
    }
}
