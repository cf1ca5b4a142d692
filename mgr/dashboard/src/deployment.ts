// Whether the cluster is a single server, and which services it has.
import { createContext } from "preact";

/** The reply of /deployment. */
export interface Deployment {
  is_server: boolean;
  has_s3: boolean;
  has_images: boolean;
  has_file_systems: boolean;
}

export const CurrentDeployment = createContext<Deployment | undefined>(undefined);
