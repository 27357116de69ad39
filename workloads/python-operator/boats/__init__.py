"""An example operator for `seatrial operator`. It gives each Boat a Secret, a Deployment and a Service."""
