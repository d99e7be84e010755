// Objects for the unit tests.

import type { Service, ServiceSpec, Task } from "../api/types.ts";

const STORED = { Version: { Index: 7 }, CreatedAt: "2026-01-01T00:00:00Z", UpdatedAt: "2026-01-01T00:00:00Z" };

export function spec(more: Partial<ServiceSpec> = {}): ServiceSpec {
  const task = { ContainerSpec: { Image: "web:1" } };
  return { Name: "web", TaskTemplate: task, Mode: { Replicated: { Replicas: 2 } }, ...more };
}

export function service(more: Partial<Service> = {}): Service {
  return { ...STORED, ID: "s1", Spec: spec(), ...more };
}

/** The ID is also the second at which the task was created. */
export function task(id: number, slot: number, desired: string, state: string, error?: string): Task {
  const time = new Date(id * 1000).toISOString();
  const status = { Timestamp: time, State: state, Err: error };
  return {
    ...STORED,
    ID: `${id}`,
    CreatedAt: time,
    ServiceID: "s1",
    Slot: slot,
    Spec: {},
    DesiredState: desired,
    Status: status,
  };
}
