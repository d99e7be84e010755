// A terminal in a task on any node.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Task } from "../../api/types.ts";
import type { Loaded } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { useById, useNodes } from "../../data/swarm.ts";
import { commandLine } from "../../model/changes.ts";
import { natural } from "../../model/format.ts";
import { refusal } from "../../model/roles.ts";
import { isWanted } from "../../model/task.ts";
import type { State } from "../../model/tone.ts";
import { Command } from "../../ui/Command.tsx";
import { Icon } from "../../ui/Icon.tsx";
import { lazy } from "../../ui/lazy.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty, Forbidden } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { useTaskName } from "../parts/links.tsx";

const Screen = lazy("the terminal", async () => (await import("./Screen.tsx")).Screen);

interface Run {
  serial: number;
  taskId: string;
  command: string[];
  isOpen: boolean;
}

function Console({ tasks }: { tasks: Task[] }): JSX.Element {
  const nameOf = useTaskName();
  const nodes = useById(useNodes());
  const [chosen, setChosen] = useState("");
  const [line, setLine] = useState("sh");
  const [run, setRun] = useState<Run>();
  const [state, setState] = useState<State>();
  const usable = tasks
    .filter(
      (it) =>
        (isWanted(it) && ["running", "starting"].includes(it.Status.State)) || (run?.isOpen && it.ID === run.taskId),
    )
    .sort((one, other) => natural(nameOf(one), nameOf(other)));
  const task = usable.find((it) => it.ID === (run?.isOpen ? run.taskId : chosen)) ?? usable[0];
  const command = line.split(/\s+/).filter(Boolean);
  const close = (): void => setRun((it) => it && { ...it, isOpen: false });
  const submit = (event: Event): void => {
    event.preventDefault();
    setState(run?.isOpen ? { tone: "idle", label: "Closed" } : { tone: "busy", label: "Connecting" });
    if (run?.isOpen) close();
    else if (task) setRun({ serial: (run?.serial ?? 0) + 1, taskId: task.ID, command, isOpen: true });
  };
  const report = (now: State, isOpen: boolean): void => {
    setState(now);
    if (!isOpen) close();
  };
  return (
    <section class="card console">
      <form class="toolbar" onSubmit={submit}>
        <select
          class="field"
          aria-label="Task"
          value={task?.ID}
          disabled={run?.isOpen || !task}
          onChange={(it) => setChosen(it.currentTarget.value)}
        >
          {usable.map((it) => (
            <option key={it.ID} value={it.ID}>
              {nameOf(it)} on {nodes.get(it.NodeID ?? "")?.Description?.Hostname}
            </option>
          ))}
        </select>
        <input
          class="field mono"
          aria-label="Command"
          size={14}
          required
          pattern=".*\S.*"
          spellcheck={false}
          value={line}
          disabled={run?.isOpen}
          onInput={(it) => setLine(it.currentTarget.value)}
        />
        <button type="submit" class={run?.isOpen ? "button" : "button primary"} disabled={!run?.isOpen && !task}>
          <Icon name={run?.isOpen ? "close" : "terminal"} />
          {run?.isOpen ? "Disconnect" : "Connect"}
        </button>
        <span class="toolbar-end" role="status">
          {state && <Status tone={state.tone}>{state.label}</Status>}
        </span>
      </form>
      {run ? (
        <Screen key={run.serial} taskId={run.taskId} command={run.command} isOpen={run.isOpen} onState={report} />
      ) : (
        <Empty icon="terminal" title={task ? "Open a terminal in a task" : "No task is running"}>
          {task && "It is recorded in the audit log, and ends when you leave this view. Shift+Tab moves the focus out."}
          {task && <Command text={commandLine("service", "exec", "-it", task.ID, ...command)} />}
        </Empty>
      )}
    </section>
  );
}

export function Terminal({ tasks }: { tasks: Loaded<Task[]> }): JSX.Element {
  const reason = refusal(useSession(), "terminal");
  if (reason) {
    return (
      <Card flush>
        <Forbidden reason={reason} />
      </Card>
    );
  }
  return (
    <Await loaded={tasks} what="the tasks">
      {(all) => <Console tasks={all} />}
    </Await>
  );
}
