// Every limit of the transport, with the reason for its number. Times are in milliseconds.

/** How long one dial lasts. After an outage, Chromium delays a new WebSocket by up to 5 s. */
export const DIAL_TIME = 10_000;

/** The time between the starts of two dials of one member. It doubles until the member responds. */
export const DIAL_PAUSE = 250;

/** The longest such time. A member accepts 100 handshakes per second, and 512 clients. */
export const DIAL_PAUSE_MOST = 5000;

/** How often a client in use asks for the current members, as the Rust client does. */
export const MEMBERS_POLL = 10_000;

/** How long the list of members may be silent. It waits in the queues that a transfer fills. */
export const MEMBERS_SILENCE = 30_000;

/** Characters of that list: 16 members with 10 addresses of 512 bytes, plus a margin. */
export const MEMBERS_LENGTH = 256 << 10;
