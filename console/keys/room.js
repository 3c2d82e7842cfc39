// The room that the quota leaves for many writes. One write that does not fit raises NOSPACE for every client, so the
// writes leave a reserve, and the usage is read again before each page of them. The reserve is that of ctl/changes/quota_budget.h.
import {ApiError} from '../lib/api.js';
import {memberStatus, readStatus} from '../lib/status.js';
import {size} from '../lib/units.js';

/** @typedef {import('./store.js').Write} Write */

/** At most what the quota counts besides a key and its value. */
const RECORD_BYTES = 64;
const RESERVE_SHARE = 0.02;
/** The server admits a put as if it had 256 more bytes, and a proxy may add a namespace. */
const RESERVE_BYTES_MIN = 1024;
const ETCD_PAGE_BYTES = 4096;
const ETCD_PAGE_FILL_BYTES = 3670;
/** Of the largest record, which etcd's commits add to its file. ctl/changes/quota_budget.c gives the reason. */
const COMMIT_COPIES = 6;
const PLAN_COPIES = 32;
/** quota-auto-compaction starts there. */
const CROWDED_SHARE = 0.75;
/** Less than this is no more than any client may put at once. */
const ONE_PUT_BYTES = 1 << 20;
const PAGE_WRITES = 2000;
const PAGE_BYTES = 4 << 20;
/** Of the free bytes. The rest covers what is not known here: other writers, a proxy's namespace, the v2 event history. */
const PAGE_SHARE = 1 / 8;
/** How long a compaction may take to free its first bytes. */
const WAIT_MS = 4000;
const POLL_MS = 200;

/** @returns {Promise<void>} */
const pause = () => new Promise((resolve) => setTimeout(resolve, POLL_MS));

/** As footprint_of in ctl/changes/quota_budget.c. @param {number} bytes of one @returns {number} its share of the pages */
function inEtcdPages(bytes) {
  const count = Math.max(2, Math.floor(ETCD_PAGE_FILL_BYTES / bytes));
  return Math.ceil(count * bytes / ETCD_PAGE_BYTES) * ETCD_PAGE_BYTES / count * (bytes > ETCD_PAGE_BYTES ? 1.25 : 1);
}

/** Stands in for what etcd's Status lacks. A grpc-proxy serves a member's metrics. @param {AbortSignal} signal @returns {Promise<Record<string, number | undefined>>} */
async function sizesInMetrics(signal) {
  const text = await fetch('../metrics', {signal: AbortSignal.any([signal, AbortSignal.timeout(WAIT_MS)])}).then((response) => response.text()).catch(() => '');
  signal.throwIfAborted();
  const [dbSize, dbSizeInUse, dbSizeQuota] = ['mvcc_db_total_size_in_bytes', 'mvcc_db_total_size_in_use_in_bytes', 'server_quota_backend_bytes']
    .map((name) => text.match(new RegExp(`^etcd_${name} (.+)`, 'm'))?.map(Number)[1]);
  return dbSizeInUse ? {dbSize, dbSizeInUse, dbSizeQuota} : {};
}

export class Room {
  #quota = Infinity;
  #isKnown = false;
  #hasAllMembers = false;
  #used = 0;
  #isEtcd = false;

  /** Any member can raise the alarm, so the smallest quota counts. @param {AbortSignal} signal @returns {Promise<Room>} */
  static async read(signal) {
    const room = new Room();
    // etcd lacks this route, and reports only the quota of the member that responds.
    const {members} = await readStatus(signal).catch((error) => error instanceof ApiError && !error.isUncertain ? {members: []} : Promise.reject(error));
    for (const member of members) room.#limitTo(member.quota_bytes);
    room.#hasAllMembers = members.length > 0 && members.every((member) => member.quota_bytes !== undefined);
    await room.#update(signal);
    return room;
  }

  /** @param {number | string | undefined} quota */
  #limitTo(quota) {
    this.#isKnown ||= quota !== undefined;
    if (Number(quota) > 0) this.#quota = Math.min(this.#quota, Number(quota));
  }

  /** @param {AbortSignal} signal */
  async #update(signal) {
    const status = await memberStatus(signal);
    const lacksSizes = !status.version || (!status.dbSizeQuota && !this.#isKnown);
    const {version, dbSize = 0, dbSizeInUse = 0, dbSizeQuota} = {...lacksSizes && await sizesInMetrics(signal), ...status};
    if ((version || this.#isKnown) && !dbSizeInUse) throw new Error('The member cannot report the use of its quota now: see Overview.');
    // Only etcd's sizes are whole pages, and its quota counts the file.
    this.#isEtcd = dbSize % ETCD_PAGE_BYTES === 0 && dbSizeInUse % ETCD_PAGE_BYTES === 0;
    this.#used = Number(this.#isEtcd ? dbSize : dbSizeInUse);
    this.#limitTo(dbSizeQuota);
  }

  /** A deletion frees nothing until it is compacted, and adds to etcd's file. @param {Write[]} writes @returns {number} */
  #cost(writes) {
    return Math.ceil(writes.reduce((sum, {key, value, deletes}) => {
      if (deletes && !this.#isEtcd) return sum;
      const bytes = key.length + (deletes ? 0 : value.length) + RECORD_BYTES;
      return sum + (this.#isEtcd ? inEtcdPages(bytes) : bytes);
    }, 0));
  }

  /** @param {Write[]} writes all of them @param {boolean} isAccepted as a whole @returns {number} the bytes that they must leave */
  #reserve(writes, isAccepted) {
    const total = this.#cost(writes);
    const largest = writes.reduce((most, write) => Math.max(most, this.#cost([write])), 0);
    const reserve = Math.max(RESERVE_BYTES_MIN, Math.min(total, RESERVE_SHARE * this.#quota));
    const record = Math.min(largest, Math.ceil(total / 8));
    if (!this.#isEtcd) return reserve;
    return isAccepted ? reserve + COMMIT_COPIES * record : 2 * reserve + PLAN_COPIES * record;
  }

  /** @param {number} reserve @returns {number} */
  #free(reserve) {
    return Math.max(0, this.#quota - reserve - this.#used);
  }

  /** @param {Write[]} writes @param {number} [reserve] @returns {string} the cause and the remedies if they do not fit */
  shortage(writes, reserve = this.#reserve(writes, false)) {
    const cost = this.#cost(writes);
    return cost <= this.#free(reserve) ? ''
      : `The keys to write need ${size(cost)}, but the quota of ${size(this.#quota)} has room for ${size(this.#free(reserve))}, besides a reserve for other clients. ` +
        `An administrator can raise quota-backend-bytes, or delete keys and compact the history in Maintenance${this.#isEtcd ? ', and then defragment each member. Try defragmenting first, which keeps the history' : ''}.`;
  }

  /** @param {Write[]} writes @returns {string} the cause and the remedy if it is unknown whether they fit */
  uncertainty(writes) {
    const cost = this.#cost(writes);
    return !cost || this.#hasAllMembers || (this.#isKnown && cost < ONE_PUT_BYTES) ? ''
      : `${this.#isKnown ? 'A member' : 'This server'} does not report its quota, so it is unknown whether ${size(cost)} more fit. ` +
        'With conclavectl, --quota-bytes states it.';
  }

  /** @param {Write[]} writes @returns {string} a sentence if they may cause a compaction */
  crowding(writes) {
    const share = (this.#used + this.#cost(writes)) / this.#quota;
    return share < CROWDED_SHARE ? '' : `About ${Math.round(100 * share)}% of the quota will be in use, so a compaction may discard the history.`;
  }

  /** Throws where the room ends. @param {Write[]} writes @param {AbortSignal} signal @returns {AsyncGenerator<Write[]>} */
  async *pages(writes, signal) {
    const reserve = this.#reserve(writes, !this.shortage(writes));
    const total = this.#cost(writes);
    for (let start = 0, end = 0; start < writes.length; start = end) {
      let bytes = this.#cost([writes[end++]]);
      // etcd's size changes only when it commits, every 100 ms.
      if (this.#isEtcd && 2 * total > this.#free(reserve)) await pause();
      if (!await this.#waitFor(bytes, reserve, signal)) throw new Error(this.shortage(writes.slice(start), reserve));
      const limit = Math.min(PAGE_BYTES, PAGE_SHARE * this.#free(reserve));
      while (end < writes.length && end - start < PAGE_WRITES && (bytes += this.#cost([writes[end]])) <= limit) end++;
      yield writes.slice(start, end);
    }
  }

  /** @param {number} bytes @param {number} reserve @param {AbortSignal} signal @returns {Promise<boolean>} whether they are free */
  async #waitFor(bytes, reserve, signal) {
    for (const deadline = performance.now() + WAIT_MS; ;) {
      await this.#update(signal);
      if (bytes <= this.#free(reserve) || performance.now() > deadline) return bytes <= this.#free(reserve);
      await pause();
    }
  }
}
