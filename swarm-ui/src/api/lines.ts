// Reads lines and log frames from a body that arrives in arbitrary pieces.

export interface Frame {
  /** 1 is the standard output, 2 the standard error, 3 an error of the agent. */
  stream: number;
  text: string;
}

const HEADER = 8;

export function lineReader(): (bytes: Uint8Array) => string[] {
  const decoder = new TextDecoder();
  let rest = "";
  return (bytes) => {
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    return lines;
  };
}

/** Docker's multiplexed stream. The log of a task with a terminal has no frames, and begins with a timestamp. */
export function logReader(): (bytes: Uint8Array) => Frame[] {
  const decoder = new TextDecoder();
  const readLines = lineReader();
  let isFramed: boolean | undefined;
  let rest = new Uint8Array(0);
  return (bytes) => {
    if (bytes[0] !== undefined) isFramed ??= bytes[0] <= 3;
    if (!isFramed) return readLines(bytes).map((text) => ({ stream: 1, text }));
    const all = new Uint8Array(rest.length + bytes.length);
    all.set(rest);
    all.set(bytes, rest.length);
    const view = new DataView(all.buffer);
    const frames: Frame[] = [];
    let at = 0;
    while (at + HEADER <= all.length) {
      const end = at + HEADER + view.getUint32(at + 4);
      if (end > all.length) break;
      frames.push({ stream: view.getUint8(at), text: decoder.decode(all.subarray(at + HEADER, end)) });
      at = end;
    }
    rest = all.slice(at);
    return frames;
  };
}
