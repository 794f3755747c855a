/** Of the lines that wait for a heartbeat, this many bytes of the first ones are kept, and as many of the last ones. */
const PART_BYTES = 128 * 1024;
/** The size of a line without its text. */
const LINE_OVERHEAD = 32;

export interface Line {
  readonly timeMs: number;
  readonly text: string;
  /** Readers are told of numbers that are missing, wherever the lines were lost. */
  readonly number: number;
}

/** The log lines of an attempt that were not sent yet. If there are too many, those in the middle are dropped. */
export class UnsentLines {
  #first: Line[] = [];
  #firstBytes = 0;
  #last: Line[] = [];
  #lastBytes = 0;
  #written = 0;
  #newestSent: Line | undefined;

  get bytes(): number {
    return this.#firstBytes + this.#lastBytes;
  }

  push(timeMs: number, text: string): void {
    this.#keep({ timeMs, text, number: ++this.#written });
  }

  take(): Line[] {
    const lines = this.#first.concat(this.#last);
    this.#first = [];
    this.#last = [];
    this.#firstBytes = this.#lastBytes = 0;
    this.#newestSent = lines.at(-1) ?? this.#newestSent;
    return lines;
  }

  /** A closed stream may have lost lines, and only a later line shows the gap. So the newest one is sent again. */
  streamClosed(): void {
    if (this.#newestSent && this.bytes === 0) this.#keep(this.#newestSent);
    this.#newestSent = undefined;
  }

  #keep(line: Line): void {
    if (this.#firstBytes < PART_BYTES) {
      this.#firstBytes += size(line);
      this.#first.push(line);
      return;
    }
    this.#lastBytes += size(line);
    this.#last.push(line);
    while (this.#lastBytes > PART_BYTES) this.#lastBytes -= size(this.#last.shift()!);
  }
}

function size({ text }: Line): number {
  return Buffer.byteLength(text) + LINE_OVERHEAD;
}
