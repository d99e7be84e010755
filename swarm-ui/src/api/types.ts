// The members of Docker's objects that the page reads. Roles below `admin` get fewer, so many are optional.

export type Labels = Record<string, string>;

interface Stored {
  ID: string;
  Version: { Index: number };
  CreatedAt: string;
  UpdatedAt: string;
}

export interface Resources {
  NanoCPUs?: number;
  MemoryBytes?: number;
}

export interface Mount {
  Type?: string;
  Source?: string;
  Target?: string;
  ReadOnly?: boolean;
}

export interface Platform {
  Architecture?: string;
  OS?: string;
}

export interface TaskSpec {
  ContainerSpec?: {
    Image?: string;
    Env?: string[];
    Labels?: Labels;
    Mounts?: Mount[];
    TTY?: boolean;
    Secrets?: { SecretID: string; SecretName: string }[];
    Configs?: { ConfigID: string; ConfigName: string }[];
  };
  Resources?: { Limits?: Resources; Reservations?: Resources };
  Placement?: { Constraints?: string[]; Platforms?: Platform[] };
  Networks?: { Target: string }[];
  ForceUpdate?: number;
}

export interface UpdateConfig {
  Parallelism?: number;
  Delay?: number;
  FailureAction?: string;
  Order?: string;
}

export interface ServiceSpec {
  Name: string;
  Labels?: Labels;
  TaskTemplate: TaskSpec;
  Mode: {
    Replicated?: { Replicas?: number };
    Global?: object;
    ReplicatedJob?: { MaxConcurrent?: number; TotalCompletions?: number };
    GlobalJob?: object;
  };
  UpdateConfig?: UpdateConfig;
  Networks?: { Target: string }[];
  EndpointSpec?: { Mode?: string };
}

export interface Port {
  Protocol?: string;
  TargetPort?: number;
  PublishedPort?: number;
  PublishMode?: string;
}

export interface Decision {
  Time: string;
  Controller: string;
  Action: string;
  Outcome: "done" | "waiting" | "failed";
  Message?: string;
  Detail?: string;
  TaskID?: string;
}

export interface CronRun {
  /** A run that a user has started has none. */
  ScheduledAt?: string;
  StartedAt: string;
  EndedAt?: string;
  State: string;
}

export interface RebalancePlan {
  Moves?: { Task: string; From: string; To: string }[];
  Stays?: { Reason: string; Waits?: boolean }[];
}

export interface PlanStep {
  Kind: "service" | "network" | "secret" | "config";
  Name: string;
  Action: "create" | "update" | "run" | "remove" | "keep";
  Summary: string;
  Details: string[];
  Warnings: string[];
}

export interface Plan {
  Changed: boolean;
  Steps: PlanStep[];
  /** Caveats about the whole plan. */
  Notes: string[];
  Refusal: { Kind: string; Name: string; Message: string } | null;
  /** With it, a deployment or rollback does exactly this or is refused. */
  Token?: string;
  /** The release to which a rollback returns. */
  Restores?: number;
}

export interface Release {
  Number: number;
  Time: string;
  Author: string;
  Outcome: string;
  Restores?: number;
  RollbackTarget?: boolean;
  Changes: { Service: string; Summary: string; Details: string[] }[];
}

export interface RollbackRequest {
  Stack: string;
  To?: number;
  Prune: boolean;
}

export interface Trial {
  State: "waiting" | "starting" | "running" | "failed" | "promoted";
  Since: string;
  Release: number;
}

export interface StackRequest {
  Name: string;
  FileName: string;
  Content: string;
  Variables: Record<string, string>;
  Prune: boolean;
}

export interface PlanReply {
  Plan: Plan;
  Warnings: string[];
}

export interface StackReply {
  /** The lines that `stack deploy` prints. */
  Output: string[];
  Warnings: string[];
}

export interface Service extends Stored {
  Spec: ServiceSpec;
  PreviousSpec?: ServiceSpec;
  Endpoint?: { Ports?: Port[]; VirtualIPs?: { NetworkID: string; Addr?: string }[] };
  UpdateStatus?: { State?: string; StartedAt?: string; CompletedAt?: string; Message?: string };
  ServiceStatus?: { RunningTasks: number; DesiredTasks: number; CompletedTasks?: number };
  /** The oldest is first. */
  Decisions?: Decision[];
  SleepStatus?: { State: string; Since?: string; WokenAt?: string; WokenBy?: string };
  CronStatus?: { NextRun?: string; Delayed?: boolean; LastRun?: CronRun; LastSuccess?: string; UpdatedAt?: string };
  JobStatus?: { JobIteration: { Index?: number } };
  Trial?: Trial;
  /** The newest is first. Only `readService` provides them. */
  Releases?: Release[];
}

export interface Task extends Stored {
  Spec: TaskSpec;
  ServiceID?: string;
  Slot?: number;
  JobIteration?: { Index?: number };
  NodeID?: string;
  Canary?: boolean;
  DesiredState: string;
  Status: {
    Timestamp: string;
    State: string;
    Message?: string;
    Err?: string;
    ContainerStatus?: { ContainerID?: string; ExitCode?: number };
  };
  NetworksAttachments?: { Network: { ID: string; Spec: { Name: string } }; Addresses?: string[] }[];
}

export interface SwarmNode extends Stored {
  Spec: { Labels?: Labels; Role: string; Availability: string };
  Description?: {
    Hostname?: string;
    Platform?: Platform;
    Resources?: Resources;
    Engine?: { EngineVersion?: string; Labels?: Labels };
  };
  Status: { State: string; Message?: string; Addr?: string };
  ManagerStatus?: { Leader?: boolean; Reachability?: string; Addr?: string };
}

export interface Network {
  Id: string;
  Name: string;
  Created: string;
  Scope: string;
  Driver: string;
  Internal?: boolean;
  Attachable?: boolean;
  Ingress?: boolean;
  Labels?: Labels | null;
  Options?: Labels | null;
  IPAM?: { Config?: { Subnet?: string }[] | null };
}

/** A secret or a config. */
export interface StoredFile extends Stored {
  Spec: { Name: string; Labels?: Labels };
}

/** A container that belongs to no task. */
export interface Container {
  ID: string;
  Name: string;
  Node: string;
  Image: string;
  State: string;
  Networks: string[];
  Volumes: string[];
}

export interface Containers {
  Rows: Container[];
  Warning: string | null;
}

export interface Info {
  Name: string;
  ServerVersion: string;
  Swarm: { NodeID: string; Error?: string };
}

export interface SwarmEvent {
  Type: string;
  Action: string;
  Actor: { ID: string; Attributes?: Labels };
  /** Milliseconds would do, and a `number` holds no more than about microseconds. */
  timeNano: number;
}

export interface Distribution {
  Descriptor: { digest?: string };
  Platforms?: { architecture: string; os: string }[] | null;
}

export interface VolumeHome {
  Name: string;
  NodeID: string;
  Home: string;
  State: string;
  Policy: string;
  Message: string;
  Move: { Target: string; Phase: string; DoneBytes: number; TotalBytes: number } | null;
  Copies?: { Node: string; Bytes: number | null; Sealed: boolean }[] | null;
}

export interface VolumeHomes {
  Volumes: VolumeHome[];
  Warnings?: string[] | null;
}

export interface Probe {
  From: string;
  To: string;
  Path: "overlay" | "encrypted" | "mesh";
  RttMicros: number | null;
  Longest: number;
  Cause: string | null;
}

export interface NetworkTestReport {
  Nodes: string[];
  IsSample: boolean;
  Results: Probe[];
  Problems: { Cause: string; Message: string }[];
  Untested: { Node: string; Reason: string }[];
}

export interface Session {
  Name: string;
  Role: "discover" | "view" | "release" | "admin";
  /** The IDs of the services that the role `release` may change. */
  Services: string[];
  /** Whether that role may read their logs. */
  AllowsLogs?: boolean;
  ExpiresAt: string;
}

export interface Problem {
  Kind: string;
  Severity: "error" | "warning";
  Object: string;
  ID: string;
  Name: string;
  Summary: string;
  Cause: string;
  /** The next command to type. */
  Remedy?: string;
  TaskID: string;
  Since: string | null;
}

export interface Problems {
  HasQuorum: boolean;
  /** The start of the last complete off-site backup. Empty before the first, and missing while they are off. */
  LastBackup?: string;
  Problems: Problem[];
}

export interface Usage {
  NanoCPUs: number;
  MemoryBytes: number;
}

export interface NodeUsage extends Usage {
  NodeID: string;
  TotalNanoCPUs: number;
  TotalMemoryBytes: number;
  DiskBytes: number;
  /** 0 if the node does not report it. */
  TotalDiskBytes: number;
  Tasks: number;
}

export interface Stats {
  Nodes: NodeUsage[];
  Services: (Usage & { ServiceID: string; Tasks: number })[];
  Tasks: (Usage & { TaskID: string; LimitMemoryBytes: number; PIDs: number })[];
  Warning: string | null;
}
