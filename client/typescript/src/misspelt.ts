/** Shorter names are one edit apart by chance. */
const EDITED_MIN = 4;

/** Warns of a misspelt field to encrypt, which would leave the real one readable. */
export class Spelling {
  readonly #names: ReadonlySet<string>;
  readonly #warned = new Set<string>();

  /** Takes the names in all fields to encrypt. */
  constructor(names: readonly string[]) {
    this.#names = new Set(names);
  }

  /** Warns once if an object lacks a name, and has a similar one that stays readable. */
  check(name: string, members: readonly string[]): void {
    if (this.#warned.has(name) || members.includes(name)) return;
    const meant = members.find((member) => !this.#names.has(member) && isSimilar(plain(name), plain(member)));
    if (meant === undefined) return;
    this.#warned.add(name);
    process.emitWarning(`\`${name}\` is to be encrypted, but a value has only \`${meant}\`, which is not`, "Quorus");
  }
}

function plain(name: string): string[] {
  return [...name.toLowerCase().replaceAll(/[_-]/g, "")];
}

function isSimilar(one: string[], other: string[]): boolean {
  if (Math.max(one.length, other.length) < EDITED_MIN) return one.join() === other.join();
  for (let end = 0; end < 2; end++) {
    while (one.length > 0 && one.at(-1) === other.at(-1)) {
      one.pop();
      other.pop();
    }
    one.reverse();
    other.reverse();
  }
  return Math.max(one.length, other.length) <= 1 || (one.length === 2 && one.join() === other.toReversed().join());
}
