// The replies of /traffic/matrix and /traffic/matrix/history. The API omits what is 0 or empty.

export interface Party {
  Key: string;
  Kind: "service" | "container" | "node" | "outside" | "multicast" | "unknown";
  Name: string;
  Stack?: string;
  Node?: string;
  Removed?: boolean;
}

export interface Counts {
  Connections?: number;
  SentBytes?: number;
  ReceivedBytes?: number;
  Resets?: number;
  Retransmissions?: number;
  Dropped?: number;
}

export interface Verdict {
  Verdict: "allowed" | "audited" | "denied";
  /** Whether the policy is that of the source. */
  Egress?: boolean;
  Rule?: string;
  Labels?: string[];
  Packets?: number;
}

export interface Drop {
  Reason: string;
  Description?: string;
  Packets?: number;
}

export interface Edge extends Counts {
  Source: string;
  Destination: string;
  Protocol: string;
  Port?: number;
  /** The sum of the ports that got no edge of their own, as in a port scan. */
  OtherPorts?: boolean;
  /** Per second, at present. */
  Rate?: Counts;
  /** Microseconds. */
  Rtt?: { Samples?: number; Mean?: number; P50?: number; P90?: number; P99?: number };
  Drops?: Drop[];
  Verdicts?: Verdict[];
}

export interface Failure {
  Node: string;
  Message: string;
}

export interface Matrix {
  /** The seconds that the counts cover. */
  Window: number;
  Parties: Party[];
  Edges: Edge[];
  Overflow: number;
  Failures: Failure[];
}

/** Columns of one length, oldest first. The counts are those of a step. */
export interface History extends Record<keyof Counts, number[]> {
  Step: number;
  Time: number[];
  RttP50: (number | null)[];
  RttP99: (number | null)[];
}
