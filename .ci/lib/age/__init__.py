"""The check `age`: a year of client churn on three brokers."""
