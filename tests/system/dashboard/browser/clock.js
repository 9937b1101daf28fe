// Steps the wall clock of nodes that run under libfaketime.

import { renameSync, writeFileSync } from "node:fs";
import { given } from "./browse.js";

/** Lease settings under which an instance stays healthy without heartbeats while the clock skips a day. */
export const LONG_LEASE = { leaseInfo: { renewalIntervalInSecs: 100_000, durationInSecs: 400_000 } };

/** Moves the clock forward to this many minutes before the real time. */
export function setMinutesAgo(minutes) {
  writeFileSync(`${given.clock}.new`, `-${Math.round(minutes * 60)}`);
  renameSync(`${given.clock}.new`, given.clock);
}
