"""Federation: the WAN pool of all datacenters' servers, and request forwarding."""
