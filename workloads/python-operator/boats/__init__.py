"""An example operator for `seatrial operator`. It gives each Boat a Deployment and a Service."""
