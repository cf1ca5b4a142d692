// The gateway's address, for share links and for the settings of applications.
import { useQuery } from "../api";

const SETTING = "ika-s3-endpoint";

/** The address as this browser is likely to reach it. Containers publish their ports on another host. */
export function useEndpoint(): string {
  const { data } = useQuery<{ url: string | null; is_on_dashboard_host: boolean }>("/s3/endpoint", {}, 300_000);
  const chosen = localStorage.getItem(SETTING);
  if (chosen !== null || !data?.url) return chosen ?? "";
  const gateway = new URL(data.url);
  if (data.is_on_dashboard_host) gateway.hostname = window.location.hostname;
  return gateway.origin;
}

export function rememberEndpoint(address: string): void {
  localStorage.setItem(SETTING, address);
}
