import assert from "node:assert/strict";
import { test } from "node:test";
import { parseExact, stringifyExact } from "./json.ts";
import { lineReader, logReader } from "./lines.ts";

test("64-bit integers and texts that look like them survive a round trip", () => {
  const text = String.raw`{"a":18446744073709551615,"b":[-9223372036854775808,1.5,2],"c":"9007199254740993","d":"integer:1","e":"\\","f":"\" 9007199254740993"}`;
  assert.notEqual(JSON.stringify(JSON.parse(text)), text);
  assert.equal(stringifyExact(parseExact(text)), text);
  assert.deepEqual(parseExact("[9007199254740991,9007199254740993]"), [9007199254740991, 9007199254740993n]);
});

function frame(stream: number, text: string): Buffer {
  const body = Buffer.from(text);
  return Buffer.concat([Buffer.from([stream, 0, 0, 0, 0, 0, 0, body.length]), body]);
}

function assertAtEachCut<T>(reader: () => (bytes: Uint8Array) => T[], body: Buffer, expected: T[]): void {
  for (let at = 0; at <= body.length; at += 1) {
    const read = reader();
    assert.deepEqual([...read(body.subarray(0, at)), ...read(body.subarray(at))], expected);
  }
}

test("lines and frames are the same wherever the body is cut", () => {
  assertAtEachCut(lineReader, Buffer.from("ü\nb\nrest"), ["ü", "b"]);
  assertAtEachCut(logReader, Buffer.concat([frame(1, "größe\n"), frame(2, "b")]), [
    { stream: 1, text: "größe\n" },
    { stream: 2, text: "b" },
  ]);
  assertAtEachCut(logReader, Buffer.from("2026 a terminal\r\n"), [{ stream: 1, text: "2026 a terminal\r" }]);
});
