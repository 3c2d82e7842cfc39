// A seeded generator for the searches. `./check NAME --seeds N` replays or varies them.

/** main.js sets the seed, and learns whether a test has used it. */
export const seeding = {seed: 1, isUsed: false};

export class Random {
  constructor(round) {
    seeding.isUsed = true;
    this.name = `seed ${seeding.seed}, round ${round}`;
    this.state = Math.imul(seeding.seed, 0x9e3779b1) ^ Math.imul(round + 1, 0x85ebca6b);
  }

  /** From 0 to n - 1 (mulberry32). */
  below(n) {
    let t = this.state = (this.state + 0x6d2b79f5) | 0;
    t = Math.imul(t ^ (t >>> 15), t | 1);
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61);
    return ((t ^ (t >>> 14)) >>> 0) % n;
  }

  pick(choices) {
    return choices[this.below(choices.length)];
  }

  list(most, make) {
    return Array.from({length: this.below(most + 1)}, make);
  }

  /** A few of the pieces, each a string or a list of bytes. */
  bytes(most, pieces) {
    return new Uint8Array(Buffer.concat(this.list(most, () => Buffer.from(this.pick(pieces)))));
  }
}

export function search(rounds, run) {
  for (let round = 0; round < rounds; round++) {
    const random = new Random(round);
    try {
      run(random);
    } catch (error) {
      error.stack = `${random.name}: ${error.stack}`;
      throw error;
    }
  }
}
