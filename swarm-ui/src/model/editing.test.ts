import assert from "node:assert/strict";
import { test } from "node:test";
import { parseExact, stringifyExact } from "../api/json.ts";
import type { Plan, PlanStep, Service, Session } from "../api/types.ts";
import { command, update } from "./changes.ts";
import { listedSteps, rolledOut, tally } from "./plan.ts";
import { may } from "./roles.ts";
import { appended, environmentOf, environmentRows, faultsOf, recordOf } from "./rows.ts";
import { type Draft, decode, MAX_FILE_BYTES, obstacle, requestOf, variablesOf, withContent } from "./stack.ts";

const DRAFT: Draft = { name: "shop", fileName: "stack.yml", content: "", variables: [], prune: false };

test("an unedited environment comes back exactly, and has no faults", () => {
  const entries = ["Z=1", "FOO", "EMPTY=", "URL=a=b==", "PEM=a\r\nb\n", 'T={{secret "x"}}', "Z=2", "=odd", " A =1", ""];
  const rows = environmentRows(entries);
  assert.deepEqual([environmentOf(rows), faultsOf(rows).size], [entries, 0]);
  assert.deepEqual(
    rows.slice(1, 4).map((it) => it.value),
    [undefined, "", "a=b=="],
  );
});

test("an edited name must be given, unique, and without = or outer spaces", () => {
  const names = ["", "A", "B=1", "C ", "a"];
  const rows = appended(
    environmentRows(["A=1"]),
    names.map((name) => ({ name, isEdited: true })),
  );
  assert.deepEqual(
    [...faultsOf(rows)],
    [
      [1, "Enter a name, or remove the row."],
      [2, "The name A is used more than once."],
      [3, "A name cannot contain “=”."],
      [4, "A name cannot begin or end with a space."],
    ],
  );
});

test("a name that objects inherit is sent like any other", () => {
  assert.equal(stringifyExact(recordOf(environmentRows(["__proto__=1"]))), '{"__proto__":"1"}');
});

test("an environment change touches nothing else, and has its command", () => {
  const text = (env: string): string =>
    `{"TaskTemplate":{"ContainerSpec":{"Env":${env},"Ulimits":[{"Hard":9223372036854775807}]}}}`;
  const stored = parseExact(`{"Version":{"Index":7},"Spec":${text('["A=1","B","C=3"]')}}`) as Service;
  const change = { kind: "environment", before: ["A=1", "B", "C=3"], after: ["A=x y", "B", "D="] } as const;
  const request = update(stored, change);
  assert.deepEqual([request.query, stringifyExact(request.spec)], [{ version: "7" }, text('["A=x y","B","D="]')]);
  assert.equal(command("web", change), "swarm-manager service update --env-rm C --env-add 'A=x y' --env-add D= web");
});

test("an upload may be UTF-8, or UTF-16 with a byte order mark, and may have CRLF", () => {
  const text = "a: é😀\r\nb: 2\r\n";
  const marked = `\ufeff${text}`;
  const utf16 = [Buffer.from(marked, "utf16le"), Buffer.from(marked, "utf16le").swap16()];
  for (const bytes of [Buffer.from(text), Buffer.from(marked), ...utf16]) {
    assert.equal(decode(bytes), "a: é😀\nb: 2\n");
  }
  assert.equal(decode(new Uint8Array()), "");
});

test("Latin-1, UTF-32, truncated or unmarked UTF-16 and binary data are refused", () => {
  for (const hex of ["613a20e90a", "fffe000061000000", "fffe610062", "6100", "0061", "1f8b0800", "7f454c460200"]) {
    assert.equal(decode(Buffer.from(hex, "hex")), undefined, hex);
  }
});

test("variables are found in both forms and in defaults, but not after $$", () => {
  assert.deepEqual(variablesOf(`$A \${B:-\${C_1}} $$D $\${E} $$$F $1 \${} $ $A.`), ["A", "B", "C_1", "F"]);
});

test("only variables with a value are sent, and edited rows outlive their use", () => {
  const offered = withContent(DRAFT, "$TAG $EMPTY $UNTOUCHED $GONE");
  const values: Record<string, string> = { TAG: "$2", EMPTY: "" };
  const variables = offered.variables.map((it) =>
    it.name in values ? { ...it, value: values[it.name], isEdited: true } : it,
  );
  const draft = withContent({ ...offered, variables }, "$NEW $UNTOUCHED $EMPTY", "shop.yml");
  assert.deepEqual(
    draft.variables.map((it) => `${it.key} ${it.name}`),
    ["0 TAG", "1 EMPTY", "2 UNTOUCHED", "3 NEW"],
  );
  assert.deepEqual(requestOf(draft), {
    Name: "shop",
    FileName: "shop.yml",
    Content: "$NEW $UNTOUCHED $EMPTY",
    Variables: values,
    Prune: false,
  });
  assert.equal(withContent(draft, "").fileName, "stack.yml");
});

test("a draft needs a name and a file of at most 4 MiB", () => {
  const full = "é".repeat(MAX_FILE_BYTES / 2);
  assert.deepEqual(
    [{ name: " " }, {}, { content: full }, { content: `${full}a` }].map((it) => obstacle({ ...DRAFT, ...it })),
    [
      "Enter the stack's name.",
      "Paste or upload a stack file.",
      undefined,
      "stack.yml is larger than 4 MiB, the limit for a stack file.",
    ],
  );
});

test("a plan lists changes and remarks, and counts the rest", () => {
  const step = (Name: string, Action: PlanStep["Action"], more: Partial<PlanStep> = {}): PlanStep => {
    return { Kind: "service", Name, Action, Summary: "", Details: [], Warnings: [], ...more };
  };
  const Steps = [
    step("net", "create", { Kind: "network" }),
    step("web", "update"),
    step("old", "remove"),
    step("db", "keep"),
    step("api", "keep", { Warnings: ["would deny web"] }),
  ];
  const plan: Plan = { Changed: true, Steps, Notes: [], Refusal: null };
  assert.deepEqual(
    [listedSteps(plan).map((it) => it.Name), tally(plan), rolledOut(plan)],
    [["net", "web", "old", "api"], "3 changes, 1 warning, 2 unchanged", ["web"]],
  );
  assert.equal(tally({ ...plan, Steps: [step("db", "keep")] }), "No changes, 1 unchanged");
});

test("only an admin deploys, and edits environments and labels", () => {
  for (const Role of ["discover", "view", "release", "admin"] as const) {
    const session: Session = { Name: "jo", Role, Services: ["s1"], ExpiresAt: "" };
    for (const ability of ["deploy", "environment", "label"] as const) {
      assert.equal(may(session, ability, "s1"), Role === "admin");
    }
  }
});
