// Reads leases, for the screens Leases and Locks.
import {call, isDenied} from './api.js';
import {fromBase64} from './bytes.js';
import {session} from './session.js';

/**
 * @typedef {object} Lease
 * @property {string} id in decimal
 * @property {number} ttl seconds left; negative if the lease does not exist
 * @property {number} granted
 * @property {Uint8Array[] | null} keys null: not asked for, or the user may not read them all
 */

/** @param {Iterable<string>} ids @returns {string[]} ascending, each once */
export const sortIds = (ids) => Array.from(BigInt64Array.from(new Set(ids), BigInt).sort(), String);

/** The permissions with which the list was refused. */
let refusedWith = '';

/** @param {AbortSignal} signal @returns {Promise<string[] | null>} all IDs, or null if the user may not read the keys of every lease */
export async function listLeases(signal) {
  const permissions = JSON.stringify(session.permissions);
  if (!session.isRoot && permissions === refusedWith) return null;
  try {
    /** @type {{leases?: {ID: string}[]}} */
    const {leases = []} = await call('lease/leases', {}, {signal});
    return sortIds(leases.map((lease) => lease.ID));
  } catch (error) {
    if (session.isRoot || !isDenied(error)) throw error;
    refusedWith = permissions;
    return null;
  }
}

/** @param {string} id @param {boolean} withKeys @param {AbortSignal} signal @returns {Promise<Lease>} */
export async function readLease(id, withKeys, signal) {
  try {
    const {TTL, grantedTTL, keys = []} = await call('lease/timetolive', {ID: id, keys: withKeys}, {signal});
    return {id, ttl: Number(TTL ?? 0), granted: Number(grantedTTL ?? 0), keys: withKeys ? keys.map(fromBase64) : null};
  } catch (error) {
    if (withKeys && isDenied(error)) return readLease(id, false, signal);
    throw error;
  }
}
